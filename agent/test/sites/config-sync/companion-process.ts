import { join } from 'node:path'
import type { Test } from 'tap'
import { agentUrl, type NodePlace, ROOT } from '../../../../scripts/lib/layout.ts'
import { launch, type Started } from '../../../../scripts/lib/processes.ts'
import { NGINX } from '../../nginx-program.ts'

export { NGINX }

export const CLI = join(ROOT, 'agent/dist/cli/raft-nginx.js')

/** The companion of a node's nginx. It is killed at the end of the test. */
export function startCompanion(
  owner: Test,
  node: NodePlace,
  env: Readonly<Record<string, string>> = {},
): Started {
  const place = ['--dir', join(node.directory, 'structure'), '--nginx', NGINX]
  const nginx = ['--main', join(node.prefix, 'nginx.conf'), '--prefix', node.prefix]
  const args = [CLI, '--endpoint', agentUrl(node), 'companion', ...place, ...nginx, '--retry', '1']
  const companion = launch({ program: process.execPath, args, env })
  owner.teardown(() => companion.end())
  return companion
}
