/** Encrypts and decrypts the records of `platform/machine-secrets.ts`. A member decrypts them without the site manager. */

import { obtainKey } from '../../../access/key-file/feature.ts'
import { keyFromFile, StoreKey } from '../../../platform/key-file.ts'
import { MACHINE_SECRETS, type MachineSecrets } from '../../../platform/machine-secrets.ts'
import type { Env } from '../../../sdk/machine/contract/caller.ts'
import type { Agent } from '../../../server/feature.ts'

export type SecretsAgent = Pick<
  Agent,
  'config' | 'node' | 'logger' | 'peers' | 'siteManager' | 'edge'
>

/** Works on the leader only. @throws Error for the operator */
export async function encryptEnv(
  { config, siteManager }: SecretsAgent,
  env: Env,
  key: StoreKey,
): Promise<MachineSecrets> {
  const keyFileId = await siteManager.call('storeKeyId')
  const encryptedKey = keyFromFile(config.certificates.keyFile, keyFileId).encrypt(key.line())
  return { id: key.id, encryptedEnv: key.encrypt(JSON.stringify(env)), keyFileId, encryptedKey }
}

/**
 * @returns the variables, or the state in which the state machine has to wait for them
 * @throws Error for the operator
 */
export async function readEnv(
  agent: SecretsAgent,
  name: string,
  id: string,
): Promise<Env | 'starting' | 'no-secrets'> {
  const stored = (await MACHINE_SECRETS.get(agent.node, name))?.json()
  if (stored?.id !== id) return 'starting'
  if (agent.edge === null) return decryptOnMember(agent, stored)
  const key = await agent.siteManager
    .call('sharedMachineKey', name, id)
    .catch(() => 'coming' as const)
  if (key === 'coming') return 'starting'
  return key === 'withheld' ? 'no-secrets' : decrypt(stored, key.line)
}

/** @throws Error for the operator */
export async function decryptOnMember(agent: SecretsAgent, stored: MachineSecrets): Promise<Env> {
  const { keyFile } = agent.config.certificates
  if (!(await obtainKey(agent, stored.keyFileId)))
    throw new Error(
      `the key that decrypts the state machine's secrets is not in ${keyFile}: copy that file from another member, or from the cluster that made the backup, or deploy again with --env-file`,
    )
  return decrypt(stored, keyFromFile(keyFile, stored.keyFileId).decrypt(stored.encryptedKey))
}

function decrypt({ encryptedEnv }: MachineSecrets, keyLine: string): Env {
  return JSON.parse(new StoreKey(keyLine).decrypt(encryptedEnv))
}
