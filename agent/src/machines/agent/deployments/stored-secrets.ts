/** Encrypts and decrypts the records of `platform/machine-secrets.ts`. A member decrypts them without the fleet. */

import { obtainKey } from '../../../access/key-file/feature.ts'
import { keyFromFile, StoreKey } from '../../../platform/key-file.ts'
import { MODULE_SECRETS, type ModuleSecrets } from '../../../platform/machine-secrets.ts'
import type { Env } from '../../../sdk/machine/contract/caller.ts'
import type { Agent } from '../../../server/feature.ts'

export type SecretsAgent = Pick<Agent, 'config' | 'node' | 'logger' | 'peers' | 'fleet' | 'edge'>

/** Works on the leader only. @throws Error for the operator */
export async function encryptEnv(
  { config, fleet }: SecretsAgent,
  env: Env,
  key: StoreKey,
): Promise<ModuleSecrets> {
  const keyFileId = await fleet.call('storeKeyId')
  const encryptedKey = keyFromFile(config.certificates.keyFile, keyFileId).encrypt(key.line())
  return { id: key.id, encryptedEnv: key.encrypt(JSON.stringify(env)), keyFileId, encryptedKey }
}

/**
 * @returns the variables, or the state in which the module has to wait for them
 * @throws Error for the operator
 */
export async function readEnv(
  agent: SecretsAgent,
  name: string,
  id: string,
): Promise<Env | 'starting' | 'no-secrets'> {
  const stored = (await MODULE_SECRETS.get(agent.node, name))?.json()
  if (stored?.id !== id) return 'starting'
  if (agent.edge === null) return decryptOnMember(agent, stored)
  const key = await agent.fleet.call('sharedModuleKey', name, id).catch(() => 'coming' as const)
  if (key === 'coming') return 'starting'
  return key === 'withheld' ? 'no-secrets' : decrypt(stored, key.line)
}

/** @throws Error for the operator */
export async function decryptOnMember(agent: SecretsAgent, stored: ModuleSecrets): Promise<Env> {
  const { keyFile } = agent.config.certificates
  if (!(await obtainKey(agent, stored.keyFileId)))
    throw new Error(
      `the key that decrypts the module's secrets is not in ${keyFile}: copy that file from another member, or from the cluster that made the backup, or deploy again with --env-file`,
    )
  return decrypt(stored, keyFromFile(keyFile, stored.keyFileId).decrypt(stored.encryptedKey))
}

function decrypt({ encryptedEnv }: ModuleSecrets, keyLine: string): Env {
  return JSON.parse(new StoreKey(keyLine).decrypt(encryptedEnv))
}
