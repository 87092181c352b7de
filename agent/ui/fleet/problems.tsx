/** What is wrong, since when, and what to do. */
import type { JSX } from 'preact'
import type { Fleet, FleetProblem } from '../../src/features/fleet/fleet-types.ts'
import { fleetNow } from '../lib/connection.ts'
import { formatSpan, formatTime, plural } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { Notice } from '../parts/basics.tsx'
import { ADVICE, type Advice, adviceFor, NGINX_DOWN } from './advice.ts'

/** One problem, on one member or several. */
interface Finding {
  readonly advice: Advice
  readonly title: string
  readonly since: number
  readonly details: readonly string[]
}

/** When this page first saw the nginx of a member down. Agents check that only while somebody looks. */
const nginxDownSince = new Map<string, number>()

fleetNow.listen(() => {
  const { members = [], now = 0 } = fleetNow.value ?? {}
  const before = new Map(nginxDownSince)
  nginxDownSince.clear()
  for (const { id, status } of members)
    if (status?.nginx === 'down') nginxDownSince.set(id, before.get(id) ?? now)
})

function findingsOf({ problems }: Fleet): Finding[] {
  const causes = rootCauses(problems)
  const findings = [...new Set(causes.map(adviceFor))].map(advice => {
    const same = causes.filter(problem => adviceFor(problem) === advice)
    return {
      advice,
      title: advice.title.replace('…', same.map(({ node }) => node).join(', ')),
      since: Math.min(...same.map(({ since }) => since)),
      details: [
        ...new Set([...same.map(({ detail }) => detail), ...same.map(({ alert }) => alert)]),
      ],
    }
  })
  if (nginxDownSince.size === 0) return findings
  const title = NGINX_DOWN.title.replace('…', [...nginxDownSince.keys()].join(', '))
  const details = ['it may have stopped before this page was opened']
  return [
    ...findings,
    { advice: NGINX_DOWN, title, since: Math.min(...nginxDownSince.values()), details },
  ]
}

/** The worst first. While nobody leads, it goes without saying that no member knows a leader; likewise that an nginx that is down has no rules. */
function rootCauses(problems: readonly FleetProblem[]): FleetProblem[] {
  const isLeaderless = problems.some(({ alert }) => alert === 'RaftNginxNoLeader')
  const order = Object.keys(ADVICE)
  return problems
    .filter(({ node, detail }) => !(isLeaderless && node !== null && detail === 'no leader known'))
    .filter(
      ({ alert, node }) => !(alert.startsWith('RaftNginxRules') && nginxDownSince.has(node ?? '')),
    )
    .sort((one, other) => order.indexOf(one.alert) - order.indexOf(other.alert))
}

/** For the bar, where it moves nothing when it appears. */
export function ProblemsLink({ fleet }: { readonly fleet: Fleet }): JSX.Element | null {
  const findings = findingsOf(fleet)
  if (findings.length === 0) return null
  const tone = findings.some(({ advice }) => advice.tone === 'bad') ? 'bad' : 'warn'
  return (
    <a
      class={`tag ${tone}`}
      href={linkTo('fleet')}
      title={findings.map(({ title }) => title).join('\n')}
    >
      {fleet.leader === null ? 'No leader' : plural(findings.length, 'problem')}
    </a>
  )
}

export function Problems({ fleet }: { readonly fleet: Fleet }): JSX.Element {
  return (
    <>
      {findingsOf(fleet).map(({ advice: { tone, remedy, manual }, title, since, details }) => (
        <Notice
          key={remedy}
          tone={tone}
          title={title}
          aside={`since ${formatTime(since)} (${formatSpan(fleet.now - since)})`}
        >
          <p>{remedy.split('`').map((text, at) => (at % 2 === 1 ? <code>{text}</code> : text))}</p>
          <small>{[...details, `Manual: ${manual.join(' › ')}`].filter(Boolean).join(' · ')}</small>
        </Notice>
      ))}
    </>
  )
}
