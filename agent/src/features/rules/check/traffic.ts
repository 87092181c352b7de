/** Finds requests that traffic.conf does not count or counts twice, and access logs that it hides. */
import { ACCESS_LOG_FILE, isTraffic } from '../../../platform/rules/access-logs.ts'
import type { Finding } from '../../../platform/rules/findings.ts'
import {
  called,
  type Line,
  linesOf,
  type Sites,
  shown,
  snippetOf,
} from '../../../platform/rules/sites.ts'

const ONLY = '"include snippets/raft-nginx/traffic-only.conf;"'
const topic = 'traffic'

export function trafficFindings(sites: Sites): Finding[] {
  const atHttp = sites.http.filter(isCounting).flatMap(line =>
    sites.finding(line, {
      topic,
      problem: 'in http {}, this line does not count the servers that have an access_log',
      remedy: 'include traffic.conf in each server instead',
    }),
  )
  return [
    ...atHttp,
    ...sites.allServers.flatMap(server => [
      ...unrepeated(sites, server),
      ...inBlock(sites, server, false),
    ]),
  ]
}

function isCounting(line: Line): boolean {
  return snippetOf(line)?.startsWith('traffic') === true
}

function unrepeated(sites: Sites, server: Line): Finding[] {
  const [include] = linesOf(server).filter(isTraffic)
  const [hidden] = called(sites.http, 'access_log')
  const isLost =
    sites.isFinal &&
    !sites.dump.includes(`/${ACCESS_LOG_FILE}:\n`) &&
    called(linesOf(server), 'access_log').length === 0
  if (!include || !hidden || hidden.args[0] === 'off' || !isLost) return []
  return sites.finding(include, {
    topic,
    problem: `this line hides ${shown(hidden)} of http {}, and no compiler has repeated that`,
    remedy: 'run "raft-nginx rules compile", or copy that line into the server',
  })
}

/** @param isInherited whether the block around it is counted */
function inBlock(sites: Sites, block: Line, isInherited: boolean): Finding[] {
  const lines = linesOf(block)
  const [first, second] = lines.filter(isCounting)
  const logs = called(lines, 'access_log')
  const off = logs.find(({ args }) => args[0] === 'off')
  const found = (line: Line | undefined, problem: string, remedy: string): Finding[] =>
    line ? sites.finding(line, { topic, problem, remedy }) : []
  const isCounted = !off && (first !== undefined || (isInherited && logs.length === 0))
  const lost = `the requests of this ${block.name} are not counted as traffic`
  return [
    ...found(second, 'each request is counted twice', 'remove this line'),
    ...found(isInherited || first ? off : undefined, lost, `replace this line by ${ONLY}`),
    ...found(isInherited && !first && !off ? logs[0] : undefined, lost, `add ${ONLY} beside it`),
    ...lines.filter(line => line.block).flatMap(inner => inBlock(sites, inner, isCounted)),
  ]
}
