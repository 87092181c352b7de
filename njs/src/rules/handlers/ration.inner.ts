import type { ExpressionCost, ExpressionProgram } from '../../../../agent/src/types/njs-types.ts'
import type { Match } from '../request.ts'

/** What is known of one subject. */
interface Census {
  readonly subject: string
  readonly lowerCase: string
  readonly counts: Record<string, number>
}

/**
 * Shares the steps among expressions, the cheapest first: so a slow one takes nothing from the others.
 * @returns by position: `absent` if it cannot match, `dear` if it might take too long; nothing if it may run
 */
export default function ration(
  entries: readonly Match<unknown>[],
  subjects: readonly string[],
  budget: number,
): ('absent' | 'dear' | undefined)[] {
  const known: Census[] = []
  const censusOf = (subject: string): Census => {
    const earlier = known.find(each => each.subject === subject)
    if (earlier === undefined) known.push({ subject, lowerCase: subject.toLowerCase(), counts: {} })
    return earlier ?? (known[known.length - 1] as Census)
  }
  const verdicts: ('absent' | 'dear' | undefined)[] = entries.map(() => undefined)
  const costs = entries.map((entry, at) => {
    const program = entry[5] as ExpressionProgram
    const census = censusOf(subjects[at] as string)
    const maySearch = census.subject.length * entries.length < budget / 2
    if (maySearch && census.lowerCase.indexOf(program[3]) < 0) verdicts[at] = 'absent'
    return { at, steps: verdicts[at] ? 0 : stepsOf(program[2], census) }
  })
  let left = budget
  costs
    .sort((a, b) => a.steps - b.steps || a.at - b.at)
    .forEach(cost => {
      left -= cost.steps
      if (left < 0) verdicts[cost.at] = 'dear'
    })
  return verdicts
}

/** As in agent/src/sites/model/expressions/cost.ts, which explains it. */
function stepsOf(cost: ExpressionCost, census: Census): number {
  const degree = cost[2]
  const length = census.subject.length
  let forks = cost[3] === '' ? length : 0
  for (let at = 0; at < cost[3].length; at++) {
    const character = cost[3][at] as string
    census.counts[character] ??= census.subject.split(character).length - 1
    forks += census.counts[character]
  }
  let choices = 1
  for (let at = 1; at <= degree; at++) choices *= (forks + at) / at
  return choices * (cost[0] + cost[1] * ((forks + degree + 1) / (degree + 1) + length - forks))
}
