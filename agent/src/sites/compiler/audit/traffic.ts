/** Finds requests that traffic.conf does not count or counts twice, and access logs that it hides. */

import type { HostNginx } from '../../../nginx/config/host-nginx.ts'
import { snippetOf } from '../../../nginx/config/includes.ts'
import { childrenOf, type Directive, named, shown } from '../../../nginx/config/syntax.ts'
import { type Finding, findingAt } from '../../model/rules/findings.ts'
import { ACCESS_LOG_FILE, isTraffic } from '../operator/access-logs.ts'

const ONLY = '"include snippets/raft-nginx/traffic-only.conf;"'
const topic = 'traffic'

export function trafficFindings(nginx: HostNginx): Finding[] {
  const atHttp = childrenOf(nginx.http)
    .filter(isCounting)
    .flatMap(line =>
      findingAt(nginx, line, {
        topic,
        problem:
          'this line is in http {}, so it does not count the requests of server blocks that have their own access_log',
        remedy: 'include traffic.conf in each server instead',
      }),
    )
  return [
    ...atHttp,
    ...nginx.servers.flatMap(server => [
      ...unrepeated(nginx, server),
      ...inBlock(nginx, server, false),
    ]),
  ]
}

function isCounting(line: Directive): boolean {
  return snippetOf(line)?.startsWith('traffic') === true
}

function unrepeated(nginx: HostNginx, server: Directive): Finding[] {
  const [include] = childrenOf(server).filter(isTraffic)
  const [hidden] = named(nginx.http.block, 'access_log')
  const isLost =
    nginx.isFinal &&
    ![...nginx.files.keys()].some(path => path.endsWith(`/${ACCESS_LOG_FILE}`)) &&
    named(server.block, 'access_log').length === 0
  if (!include || !hidden || hidden.args[0] === 'off' || !isLost) return []
  return findingAt(nginx, include, {
    topic,
    problem: `this line hides ${shown(hidden)} of http {}, and the compiler has not copied that line yet`,
    remedy: 'run "raft-nginx rules compile", or copy that line into the server',
  })
}

/** @param isInherited whether the block around it is counted */
function inBlock(nginx: HostNginx, block: Directive, isInherited: boolean): Finding[] {
  const lines = childrenOf(block)
  const [first, second] = lines.filter(isCounting)
  const logs = named(lines, 'access_log')
  const off = logs.find(({ args }) => args[0] === 'off')
  const found = (line: Directive | undefined, problem: string, remedy: string): Finding[] =>
    line ? findingAt(nginx, line, { topic, problem, remedy }) : []
  const isCounted = !off && (first !== undefined || (isInherited && logs.length === 0))
  const lost = `the requests of this ${block.name} are not counted as traffic`
  return [
    ...found(second, 'each request is counted twice', 'remove this line'),
    ...found(isInherited || first ? off : undefined, lost, `replace this line with ${ONLY}`),
    ...found(isInherited && !first && !off ? logs[0] : undefined, lost, `add ${ONLY} beside it`),
    ...lines.filter(line => line.block).flatMap(inner => inBlock(nginx, inner, isCounted)),
  ]
}
