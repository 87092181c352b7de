/** The secrets of the version that is being deployed: those of the request, or else those of the running version. */

import { isDeepStrictEqual } from 'node:util'
import { StoreKey } from '../../../platform/key-file.ts'
import { MACHINE_SECRETS } from '../../../platform/machine-secrets.ts'
import type { Env } from '../../../sdk/machine/contract/caller.ts'
import type { Operation } from '../../../store/api/kv/transaction.ts'
import { type Deployment, Overtaken } from '../records.ts'
import { decryptOnMember, encryptEnv, type SecretsAgent } from './stored-secrets.ts'

export class NextSecrets {
  readonly #agent: SecretsAgent
  readonly #given: Env | undefined
  readonly #key = new StoreKey()
  #storedId: string | undefined
  /** The new variables, or null if the stored ones stay. */
  #changed: Env | null = null

  constructor(agent: SecretsAgent, given: Env | undefined) {
    this.#agent = agent
    this.#given = given
  }

  /** Call it first, as soon as the name of the new code is known. */
  async read(name: string): Promise<Env> {
    const stored = (await MACHINE_SECRETS.get(this.#agent.node, name))?.json()
    this.#storedId = stored?.id
    const old = stored ? decryptOnMember(this.#agent, stored) : Promise.resolve({})
    if (this.#given === undefined) return old
    // New variables also replace those whose key is lost.
    if (!isDeepStrictEqual(this.#given, await old.catch(() => null))) this.#changed = this.#given
    return this.#given
  }

  /** @throws Overtaken */
  describe(before: Deployment | undefined): Deployment['secrets'] {
    if (before?.secrets?.id !== this.#storedId) throw new Overtaken()
    if (this.#changed === null) return before?.secrets
    const names = Object.keys(this.#changed).sort()
    return names.length > 0 ? { id: this.#key.id, names } : undefined
  }

  /** Returns the operations that store or delete the secrets together with the code. */
  async operations(name: string): Promise<Operation[]> {
    if (this.#changed === null) return []
    if (Object.keys(this.#changed).length === 0) return [MACHINE_SECRETS.delete(name)]
    return [MACHINE_SECRETS.set(name, await encryptEnv(this.#agent, this.#changed, this.#key))]
  }
}
