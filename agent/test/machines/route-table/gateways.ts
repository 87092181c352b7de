/** The state machine of the table in a cluster. */
import { once } from 'node:events'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { gatewayUrl, type NodePlace, ROOT } from '../../../../scripts/lib/layout.ts'
import { cli } from '../../sites/certificates/sites.ts'
import { Served } from '../../sites/site/served.ts'
import type { TestCluster } from '../../whole-cluster/harness.ts'
import { type Place, VISITOR } from './cases.ts'

const SOURCE = join(ROOT, 'agent/test/machines/route-table/machine.ts')
const SITE = 'routes.example'

export function sourceOf(version: number): string {
  return `import { machineOf } from ${JSON.stringify(SOURCE)}\nexport default machineOf(${version})`
}

/** The command that publishes it. Its route `/r/check` guards one path. */
export function siteCommand(backend: string): string[] {
  const guarded = `--path /guarded --to ${backend} --auth-url machine:routes/r/check`
  return `site set ${SITE} --tls off --machine routes --wait 120 ${guarded}`.split(' ')
}

export function siteAt(node: NodePlace, moves = false, site = SITE): Place {
  return {
    moves,
    async fetch(path, init) {
      const visit = { ...init, from: VISITOR.address }
      const sent = new Served(node).open(`http://${site}${path}`, visit).end(visit.body)
      const [response] = await once(sent, 'response')
      const { statusCode: status, headers } = response
      return new Response(Readable.toWeb(response), { status, headers })
    },
  }
}

/** For a client of the store. */
export function storeAt(node: NodePlace, machine = 'routes'): Place {
  const base = `${gatewayUrl(node)}/fsm/${machine}`
  return {
    isStore: true,
    fetch: (path, init) => fetch(base + path, { ...init, redirect: 'manual' }),
  }
}

/** What `status` prints, if a late command is among its problems. */
export async function lateCommandIn({ nodes }: TestCluster): Promise<string | null> {
  const { stdout } = await cli(nodes, 'status')
  return /has\s+lost\s+a\s+command/.test(stdout) ? stdout.replace(/\s+/g, ' ') : null
}
