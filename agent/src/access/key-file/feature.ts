/**
 * Passes keys of the key file (platform/key-file.ts) from member to member. They encrypt the private keys of certificates,
 * the credentials of scheduled backups, and the URL of the webhook.
 */

import { z } from 'zod'
import { messageOf } from '../../lib/pure/error-message.ts'
import type { SendToAgent } from '../../platform/agent-client.ts'
import { askAgent } from '../../platform/gather/members.ts'
import { refuse } from '../../platform/http/reply.ts'
import { FOR_ADMINS, route } from '../../platform/http/route.ts'
import { addToKeyFile, keyFromFile, readKeyFile, StoreKey } from '../../platform/key-file.ts'
import { Records } from '../../platform/records.ts'
import type { Agent, Feature } from '../../server/feature.ts'
import type { MemberStatus } from '../../store/api/node-api.ts'

export const STORE_KEY_PATH = '/v1/certificates/store-key'
const KEY_REQUEST_MS = 3_000

/** The site manager's record of the key that encrypts certificates, for requests that name no key. */
const KEY_IN_USE = new Records<{ readonly keyId: string }>('certs/secrets/')

/** Its service is the path of the key file. */
export const KEY_FILE = {
  routes: [
    route(`POST ${STORE_KEY_PATH}`, {
      ...FOR_ADMINS,
      needsKeys: true,
      tag: 'cluster',
      name: 'certificates-store-key',
      forReplicas: true,
      forPeers: true,
      summary:
        "For members, on the agents' encrypted port only: get the key that encrypts stored private keys.",
      body: {
        schema: z.strictObject({
          id: z.string().optional().describe('The id of the key. Default: the key in use.'),
        }),
        required: false,
      },
      reply: { description: 'The key in base64.', schema: z.strictObject({ key: z.string() }) },
      responses: {
        403: { description: 'The caller is not a member.' },
        409: { description: 'This node does not have the key.' },
      },
      examples: [{ name: "on the operators' port", status: 403 }],
      async handle(keyFile, { api, incoming, body: { id } }) {
        // `peer` is the name of the node that has authenticated itself on this connection.
        const peer =
          api.peers.hostOf(incoming.socket)?.proof.node ?? api.peers.peerOf(incoming.socket)
        if (api.node.status().members.every(({ id }) => id !== peer)) {
          return refuse(
            403,
            'NOT_A_MEMBER',
            "only members get the key that encrypts certificates, and only on the agents' encrypted port",
          )
        }

        const keyId = id ?? (await KEY_IN_USE.get(api.node))?.json().keyId ?? ''
        try {
          return { key: keyFromFile(keyFile, keyId).line() }
        } catch (error) {
          return refuse(409, 'CERTIFICATE_REFUSED', messageOf(error))
        }
      },
    }),
  ],
  start: ({ config }) => config.certificates.keyFile,
} satisfies Feature<string>

export interface KeyFileAgent extends Pick<Agent, 'logger'> {
  readonly config: Pick<Agent['config'], 'certificates'>
  readonly node: Pick<Agent['node'], 'status'>
  readonly peers: Pick<Agent['peers'], 'send'>
}

/**
 * Fetches a key from another member, unless the key file has it.
 * @returns whether the key file has the key now
 */
export async function obtainKey(agent: KeyFileAgent, id: string): Promise<boolean> {
  const { config, node, peers, logger } = agent
  const { keyFile } = config.certificates
  if (readKeyFile(keyFile).some(key => key.id === id)) return true

  const { id: ownId, members } = node.status()
  const others = members.filter(member => member.id !== ownId)
  const fetched = peers.send && (await fetchStoreKey(peers.send, others, id))
  if (fetched === null) return false

  await addToKeyFile(keyFile, fetched)
  logger.info({ file: keyFile }, 'received the key that encrypts certificates')
  return true
}

/**
 * Fetches a key from any member that has it, or returns null.
 * @param send must use encrypted connections only
 */
function fetchStoreKey(
  send: SendToAgent,
  members: readonly MemberStatus[],
  id: string,
): Promise<StoreKey | null> {
  const parse = (json: unknown): StoreKey => {
    const key = new StoreKey(String(Object(json).key))
    if (key.id !== id)
      throw new Error('the member has sent a different encryption key than was asked for')
    return key
  }
  const request = {
    method: 'POST',
    path: STORE_KEY_PATH,
    body: { id },
    timeoutMs: KEY_REQUEST_MS,
    parse,
  } as const
  return Promise.any(members.map(member => askAgent(send, member, request))).catch(() => null)
}
