/** What is wrong, since when, and what to do. */
import type { JSX } from 'preact'
import { affectedText, rootCauses } from '../../src/sites/model/problems.ts'
import { isCutOff } from '../../src/sites/status/edge-words.ts'
import type { Fleet } from '../../src/sites/status/fleet-types.ts'
import type { Advice } from '../../src/types/alerts.ts'
import { adviceFor, isUrgent, problemSortKey } from '../../src/types/alerts.ts'
import type { FleetProblem } from '../../src/types/problems.ts'
import { formatNumber, formatSpan, formatTime, plural } from '../lib/format.ts'
import { linkTo } from '../lib/location.ts'
import { Notice } from '../parts/basics.tsx'

const SUBJECTS_SHOWN = 5

/** One kind of problem, on one member or several, and perhaps of several sites or pools. */
interface Finding {
  readonly advice: Advice
  readonly tone: Advice['tone']
  readonly title: string
  readonly since: number
  readonly remedy: string
  readonly details: readonly string[]
  /** one for each site or pool */
  readonly subjects: readonly FleetProblem[]
}

function distinct(texts: readonly (string | null | undefined)[]): string[] {
  return [...new Set(texts.flatMap(text => text || []))]
}

function textOf(problem: FleetProblem): string {
  return problem.detail + affectedText(problem)
}

function findingsOf({ problems }: Fleet): Finding[] {
  const causes = rootCauses(problems).sort(
    (one, other) => problemSortKey(one) - problemSortKey(other),
  )
  return [...new Set(causes.map(adviceFor))].map(advice => {
    const same = causes.filter(problem => adviceFor(problem) === advice)
    const bySubject = new Map(same.map(problem => [problem.pool ?? problem.site, problem]))
    bySubject.delete(undefined)
    const [own, other] = distinct(same.map(({ remedy }) => remedy))
    const details = bySubject.size > 0 ? [] : same.map(textOf)
    const title = advice.title.replace('…', distinct(same.map(({ node }) => node)).join(', '))
    return {
      advice,
      tone: same.some(isUrgent) ? 'bad' : 'warn',
      title: bySubject.size > 1 ? `${title}: ${formatNumber(bySubject.size)} of them` : title,
      since: Math.min(...same.map(({ since }) => since)),
      remedy:
        (other === undefined && own?.replace(/"((?:sudo )?(?:raft-)?nginx [^"]*)"/g, '`$1`')) ||
        advice.remedy,
      details: distinct([...details, ...same.map(({ alert }) => alert)]),
      subjects: [...bySubject.values()],
    }
  })
}

/** For the bar, where it moves nothing when it appears. */
export function ProblemsLink({ fleet }: { readonly fleet: Fleet }): JSX.Element | null {
  const findings = findingsOf(fleet)
  if (findings.length === 0) return null
  const tone = findings.some(finding => finding.tone === 'bad') ? 'bad' : 'warn'
  return (
    <a
      class={`tag ${tone}`}
      href={linkTo('fleet')}
      title={findings.map(({ title }) => title).join('\n')}
    >
      {isCutOff(fleet)
        ? 'Cut off'
        : fleet.leader === null
          ? 'No leader'
          : plural(findings.length, 'problem')}
    </a>
  )
}

interface ProblemsProps {
  readonly fleet: Fleet
  /** Each takes one line, and unfolds. */
  readonly isBrief?: boolean
}

export function Problems({ fleet, isBrief }: ProblemsProps): JSX.Element | null {
  const findings = findingsOf(fleet)
  const sinceOf = ({ since }: Finding): string =>
    `since ${formatTime(since)} (${formatSpan(fleet.now - since)})`
  if (findings.length === 0) return null
  if (!isBrief) {
    return (
      <>
        {findings.map(finding => (
          <Notice
            key={finding.advice.remedy}
            tone={finding.tone}
            title={finding.title}
            aside={sinceOf(finding)}
          >
            <Help {...finding} />
          </Notice>
        ))}
      </>
    )
  }
  return (
    <section class="briefs" aria-label="Problems">
      {findings.map(finding => (
        <details key={finding.advice.remedy} class={`notice ${finding.tone}`}>
          <summary>
            <strong>{finding.title}</strong>{' '}
            <span class="muted">
              {[namesOf(finding), sinceOf(finding)].filter(Boolean).join(' · ')}
            </span>
          </summary>
          <Help {...finding} />
        </details>
      ))}
    </section>
  )
}

function namesOf({ subjects }: Finding): string {
  const names = subjects.slice(0, 3).map(({ pool, site }) => pool ?? site)
  return [...names, ...(subjects.length > names.length ? ['…'] : [])].join(', ')
}

function Help({ advice, remedy, details, subjects }: Finding): JSX.Element {
  const { manual = ['Monitoring', 'Alerts'] } = advice
  const more = subjects.length - SUBJECTS_SHOWN
  return (
    <>
      {subjects.slice(0, SUBJECTS_SHOWN).map(({ id, pool, site = '', detail, ...affected }) => (
        <p key={id}>
          <a href={pool ? linkTo('pools', { search: pool }) : linkTo('sites', { site })}>
            {pool ?? site}
          </a>
          : {detail}
          {affectedText(affected)}
        </p>
      ))}
      {more > 0 && <p>and {formatNumber(more)} more</p>}
      <p>{remedy.split('`').map((text, at) => (at % 2 === 1 ? <code>{text}</code> : text))}</p>
      <small>{[...details, `Manual: ${manual.join(' › ')}`].join(' · ')}</small>
    </>
  )
}
