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

/** The worst first. That a member is not ready goes without saying if it is quarantined, or nobody leads. */
function rootCauses(problems: readonly FleetProblem[]): FleetProblem[] {
  const isExplained = ({ node, detail }: FleetProblem): boolean =>
    problems.some(other =>
      other.alert === 'RaftNginxNoLeader'
        ? detail === 'no leader known'
        : other.alert === 'RaftNginxQuarantined' && other.node === node,
    )
  const order = Object.keys(ADVICE)
  return problems
    .filter(problem => problem.alert !== 'RaftNginxNotReady' || !isExplained(problem))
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
