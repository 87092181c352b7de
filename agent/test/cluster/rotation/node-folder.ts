import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { type Ca, certifyNodeKey } from '../../../src/cluster/join/ca.ts'
import type { NodeFiles } from '../../../src/cluster/rotation/member.ts'
import { createKeyPair, keyText } from '../../../src/lib/os/key-pairs.ts'
import { asNodeId } from '../../../src/raft/types.ts'

export const CLUSTER = 'raft-nginx'

export function filesIn(folder: string): NodeFiles {
  const at = (name: string) => join(folder, name)
  return { ca: at('ca.pem'), cert: at('node.pem'), key: at('node.key'), caKey: at('ca.key') }
}

/** The files of a voter, as `init` and `join` leave them. */
export async function writeNodeFolder(folder: string, ca: Ca, id: string): Promise<NodeFiles> {
  const { publicKey, privateKey } = createKeyPair()
  const subject = { cluster: CLUSTER, node: asNodeId(id), role: 'voter', publicKey } as const
  const files = filesIn(folder)
  mkdirSync(folder, { recursive: true })
  for (const [file, text] of [
    [files.ca, String(ca.certificate)],
    [files.caKey, keyText(ca.key)],
    [files.key, keyText(privateKey)],
    [files.cert, await certifyNodeKey(ca, { ...subject, hosts: ['127.0.0.1'] }, Date.now())],
  ] as const) {
    writeFileSync(file, text, { mode: 0o600 })
  }
  return files
}
