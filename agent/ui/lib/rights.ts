/** What the reader may do, as the agent describes it. The views offer nothing else. */
import type { CallerJson } from '../../src/types/caller.ts'
import { Scopes, splitScope } from '../../src/types/scopes.ts'
import { Store, useStore } from './store.ts'

type Access = CallerJson['rules'][number]['access']

export class Rights {
  readonly caller: CallerJson
  readonly #scopes: Scopes

  constructor(caller: CallerJson) {
    this.caller = caller
    this.#scopes = new Scopes(caller.allow)
  }

  get isAdmin(): boolean {
    return this.caller.mayOperate && this.caller.role === 'admin'
  }

  get seesFleet(): boolean {
    return this.caller.role !== 'client'
  }

  get seesRules(): boolean {
    return (
      this.seesFleet ||
      this.caller.allow.some(scope => !/^(?:cert|pool|canary|deploy):/.test(scope))
    )
  }

  /** Null if it may write no key. */
  get writablePrefix(): string | null {
    return this.caller.rules.find(({ access }) => access === 'write')?.prefix ?? null
  }

  /** Whether it may create something that needs a scope of one of these kinds. The API checks the name. */
  mayCreate(...kinds: readonly string[]): boolean {
    return this.isAdmin || (this.caller.mayOperate && this.#hasAny(kinds))
  }

  mayChange(kind: string, name: string): boolean {
    return this.isAdmin || (this.caller.mayOperate && this.#scopes.covers(kind, name))
  }

  /** Whether it sees some of what has a scope of one of these kinds. */
  sees(...kinds: readonly string[]): boolean {
    return this.seesFleet || this.#hasAny(kinds)
  }

  #hasAny(kinds: readonly string[]): boolean {
    return this.caller.allow.some(scope => kinds.includes(splitScope(scope)[0]))
  }

  /** Whether it may read the logs and the data of a state machine. */
  mayInspect(machine: string): boolean {
    return this.caller.role === 'admin' || this.#scopes.covers('deploy', machine)
  }

  mayChangeCertificate(names: readonly string[]): boolean {
    return this.isAdmin || (this.caller.mayOperate && !this.#scopes.lackForCertificate(names))
  }

  mayWrite(key: string): boolean {
    return this.#accessTo(key) === 'write'
  }

  mayWriteAll(prefix: string): boolean {
    return this.#accessFrom(prefix).every(access => access === 'write')
  }

  mayReadAny(prefix: string): boolean {
    return this.#accessFrom(prefix).some(access => access !== 'deny')
  }

  mayRead(key: string): boolean {
    return this.#accessTo(key) !== 'deny'
  }

  mayWatch(prefix: string): boolean {
    return this.mayReadAny(prefix) && !this.caller.reserved?.startsWith(prefix)
  }

  /** The rules come with the longest prefix first. */
  #accessTo(key: string): Access {
    if (this.#isReserved(key)) return 'deny'
    return this.caller.rules.find(({ prefix }) => key.startsWith(prefix))?.access ?? 'deny'
  }

  #isReserved(key: string): boolean {
    return this.caller.reserved !== null && key.startsWith(this.caller.reserved)
  }

  #accessFrom(start: string): Access[] {
    if (this.#isReserved(start)) return ['deny']
    const below = this.caller.rules.filter(({ prefix }) => prefix.startsWith(start))
    return [this.#accessTo(start), ...below.map(({ access }) => access)]
  }
}

const NOBODY = {
  accessor: null,
  name: '',
  role: 'client',
  allow: [],
  rules: [],
  reserved: null,
} as const
export const NO_RIGHTS: Rights = new Rights({ ...NOBODY, mayOperate: false, mayAddMembers: false })

/** Null: not known yet. */
export const rightsNow = new Store<Rights | null>(null)

export function useRights(): Rights {
  return useStore(rightsNow) ?? NO_RIGHTS
}
