import type { JSX } from 'preact'
import type { Fleet, FleetProblem } from '../../src/http/fleet/fleet-types.ts'
import { formatSpan, formatTime } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { Command, Notice } from '../parts/basics.tsx'
import { ADVICE, adviceFor } from './advice.ts'

interface ProblemsProps {
  readonly fleet: Fleet
  /** one line, for the views that are not about the fleet */
  readonly isBrief: boolean
}

/** What is wrong, since when, and what to do. */
export function Problems({ fleet, isBrief }: ProblemsProps): JSX.Element | null {
  const problems = rootCauses(fleet.problems)
  const [worst] = problems
  if (worst === undefined) return null
  if (isBrief) {
    const more = problems.length > 1 ? `, and ${problems.length - 1} more` : ''
    return (
      <Notice
        tone={adviceFor(worst).tone}
        title={titleOf(worst) + more}
        aside={<a href={linkTo('fleet')}>What to do</a>}
      />
    )
  }
  return (
    <>
      {problems.map(problem => (
        <Problem
          key={`${problem.alert} ${problem.node} ${problem.since}`}
          problem={problem}
          now={fleet.now}
        />
      ))}
    </>
  )
}

/** The worst first. While nobody leads, it goes without saying that no member knows a leader. */
function rootCauses(problems: readonly FleetProblem[]): FleetProblem[] {
  const isLeaderless = problems.some(({ alert }) => alert === 'RaftNginxNoLeader')
  const order = Object.keys(ADVICE)
  return problems
    .filter(({ node, detail }) => !(isLeaderless && node !== null && detail === 'no leader known'))
    .sort((one, other) => order.indexOf(one.alert) - order.indexOf(other.alert))
}

function titleOf(problem: FleetProblem): string {
  return adviceFor(problem).title.replace('…', problem.node ?? 'the cluster')
}

function Problem({
  problem,
  now,
}: {
  readonly problem: FleetProblem
  readonly now: number
}): JSX.Element {
  const { alert, node, since, detail } = problem
  const { tone, remedy, command, manual } = adviceFor(problem)
  return (
    <Notice
      tone={tone}
      title={titleOf(problem)}
      aside={`since ${formatTime(since)} (${formatSpan(now - since)})`}
    >
      <div class="row">
        <p>
          {remedy}
          {command && node && ' On its host:'}
        </p>
        {command && <Command line={command} />}
      </div>
      <small>{[detail, manual.join(' › '), alert].filter(Boolean).join(' · ')}</small>
    </Notice>
  )
}
