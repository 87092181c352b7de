/** Does for the keys of modules' secrets (`platform/machine-secrets.ts`) what this feature does for private keys. */

import type { StoreKey } from '../../platform/key-file.ts'
import { MACHINE_SECRETS, type SharedKey } from '../../platform/machine-secrets.ts'
import { commit, type RecordNode } from '../../platform/records.ts'
import type { Certificates } from './certificates.ts'
import { audiencesOfEdge, audiencesOfMachine } from './edges/audiences.ts'
import { EdgeCertificateStore } from './edges/opener.ts'
import { CLUSTER_AS_AUTHOR, createWriteWithHistory } from './recording.ts'
import { ensureStoreKey } from './requests.ts'

/** Works on the leader only. @throws Error for the operator */
export async function storeKeyId(certificates: Certificates): Promise<string> {
  const { options, store } = certificates
  const write = createWriteWithHistory(options.node, store, CLUSTER_AS_AUTHOR)
  return (await ensureStoreKey(certificates, write)).id
}

export async function sharedMachineKey(
  { local, options }: Certificates,
  name: string,
  id: string,
): Promise<SharedKey> {
  const line = local instanceof EdgeCertificateStore ? await local.machineKey(name, id) : null
  if (line !== null) return { line }
  const placement = await options.placement()
  const own = audiencesOfEdge(placement, options.node.status().id)
  return audiencesOfMachine(placement, name).some(each => own.includes(each))
    ? 'coming'
    : 'withheld'
}

/** Leaves out what a deployment replaces meanwhile, and what no key of the key file decrypts. */
export async function reencryptMachineKeys(node: RecordNode, key: StoreKey): Promise<void> {
  for (const stored of await MACHINE_SECRETS.all(node)) {
    const old = stored.json()
    const encryptedKey = key.reencrypt(old.encryptedKey)
    if (encryptedKey === old.encryptedKey) continue
    const next = { ...old, keyFileId: key.id, encryptedKey }
    await commit(node, [MACHINE_SECRETS.set(stored.id, next, { ifIndex: stored.index })])
  }
}
