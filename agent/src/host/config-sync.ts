/** Turns config sync on for a host: its setting in agent.json, and the line that includes the pushed files. */

import { join } from 'node:path'
import { answerError, type Client, parseBody } from '../cli/client.ts'
import type { Config } from '../config/config.ts'
import { CONFIG_SYNC_CONF } from '../config/installation-paths.ts'
import { flatten, named, parseDirectives } from '../nginx/config/syntax.ts'
import { bytesAsText, fileStep } from './file-steps.ts'
import type { Host } from './host.ts'
import { mainFileOf, testNginx } from './nginx.ts'
import type { Step } from './steps.ts'

/** With a pattern, nginx also starts before the companion has created the link. */
const INCLUDE_TEXT = `# Written by raft-nginx: the folders http.d and upstreams of config sync.
include raft-structure/http*.conf;
`

interface AgentStatus {
  readonly me: { readonly id: string }
  readonly members: readonly { readonly id: string; readonly withoutNginx?: boolean }[]
  readonly structure?: object | null
}

/** @param text of a valid agent.json */
export function withConfigSync(text: string): string {
  const settings = JSON.parse(text)
  if (settings.structure?.enabled === true) return text
  const structure = { ...settings.structure, enabled: true }
  return `${JSON.stringify({ ...settings, structure }, null, 2)}\n`
}

/** None if the operator has included the files by hand. @throws Error if the agent would have config sync off */
export async function includeSteps(host: Host, config: Config): Promise<Step[]> {
  if (!config.structure.enabled)
    throw new Error(
      '--config-sync: config sync is off in this cluster. First run on each of its hosts: sudo raft-nginx host refresh --config-sync',
    )
  const ours = join(host.places.nginx, CONFIG_SYNC_CONF)
  const files = await testNginx(host).catch(() => [mainFileOf(host)])
  const isIncluded = files.some(file => file !== ours && includesPushedFiles(bytesAsText(file)))
  return isIncluded ? [] : [fileStep(ours, INCLUDE_TEXT)]
}

function includesPushedFiles(text: string): boolean {
  const lines = text.includes('raft-structure/') ? flatten(parseDirectives(text)) : []
  return named(lines, 'include').some(({ args }) => args[0]?.includes('raft-structure/http'))
}

/**
 * While config sync is off, any client may write its keys. They must not become the configuration of nginx unseen.
 * @returns notes for the operator
 * @throws Error if there are such keys, and no member has reserved them
 */
export async function checkKeysAreSafe(client: Client, { structure }: Config): Promise<string[]> {
  if (structure.enabled) return []
  const get = (path: string) => client.send({ method: 'GET', path, repeatable: true })
  const { me, members } = await client.get<AgentStatus>('/status')
  const others = members.flatMap(({ id, withoutNginx }) => (id === me.id || withoutNginx ? [] : id))
  const off: string[] = []
  for (const id of others) {
    const answer = await get(`/v1/cluster/status?member=${encodeURIComponent(id)}`)
    if (answer.status !== 200 || !parseBody<AgentStatus>(answer).structure) off.push(id)
  }
  const { prefix } = structure
  if (off.length === others.length) {
    const keys = await get(`/v1/kv/${encodeURIComponent(prefix)}?keys`)
    if (keys.status === 200)
      throw new Error(
        `the store has keys below ${prefix}, which would become the configuration of nginx. "raft-nginx kv list ${prefix}" shows them: delete them first`,
      )
    if (keys.status !== 404) throw answerError(keys)
  }
  if (off.length === 0) return []
  return [
    `WARNING: run this command on ${off.join(', ')} now. Until then, clients of the store may be able to write nginx's configuration`,
  ]
}
