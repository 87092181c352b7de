/** How long changes of rules take until all three gateways apply them. */

import { setTimeout as sleep } from 'node:timers/promises'
import type { NodePlace } from '../../lib/layout.ts'
import { figure, median, table, thousands } from '../figures.ts'
import { type Session, startCluster } from '../session.ts'
import { pagePort } from '../sites/fleet.ts'
import { lists, paths } from '../sites/rule-sets.ts'
import { type RulesOptions, writeRules } from './fleet.ts'

const PURGES = 100

function site(node: NodePlace): string {
  const rules = 'include snippets/raft-nginx/rules.conf;'
  return `server { listen 127.0.0.1:${pagePort(node)}; ${rules} return 200 $raft_cache_generation; }`
}

/** Asks until the gateway gives another response than this one, and returns it. */
async function nextAnswer(node: NodePlace, path: string, old: string): Promise<string> {
  for (;;) {
    const answer = await fetch(`http://127.0.0.1:${pagePort(node)}${path}`, { redirect: 'manual' })
    const text = await answer.text()
    if (answer.status !== 503 && text !== old) return text
    await sleep(1)
  }
}

export async function measureChanges(session: Session, { entries }: RulesOptions): Promise<string> {
  const { nodes } = await startCluster(session, { site })
  const timeMs = async (
    node: NodePlace,
    path: string,
    changes: Parameters<typeof writeRules>[1],
  ) => {
    const old = await nextAnswer(node, path, '')
    const begin = performance.now()
    await writeRules(node, changes)
    await Promise.all(nodes.map(each => nextAnswer(each, path, old)))
    return performance.now() - begin
  }
  const nodeAt = (turn: number) => nodes[turn % nodes.length] as NodePlace
  const importMs = await timeMs(nodeAt(0), paths(entries).at(-1) ?? '', lists(entries))
  const purgesMs: number[] = []
  for (let turn = 0; turn < PURGES; turn++) {
    purgesMs.push(await timeMs(nodeAt(turn), '/img/a', [{ kind: 'purge', id: '/img/*', rule: {} }]))
  }
  return table([
    ['from the request to an agent until three gateways apply it', ''],
    [`${thousands(entries)} addresses and as many redirects`, `${figure(importMs / 1000)} s`],
    [`then a purge, median of ${PURGES}`, `${figure(median(purgesMs))} ms`],
    ['the slowest purge', `${figure(Math.max(...purgesMs))} ms`],
  ])
}
