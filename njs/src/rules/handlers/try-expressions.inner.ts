import boundedMatch from '../../../../agent/src/sites/model/rules/bounded-match.inner.ts'
import type { ExpressionProgram, PatternFlags } from '../../../../agent/src/types/njs-types.ts'
import type { Match } from '../request.ts'
import ration from './ration.inner.ts'
import sentText from './sent-text.inner.ts'

const QUERY: PatternFlags['query'] = 8
const ENCODED: PatternFlags['encoded'] = 16
/** For all expressions of one kind. As in agent/src/sites/model/expressions/expression.ts. */
const STEPS_MAX = 1_000_000
/** Each expression adds this, so that many plain ones all fit. */
const STEPS_EACH = 1_000
/** For all expressions of one kind that get no share of those steps. As in the same file. */
const BOUNDED_STEPS_MAX = 20_000
/** Without it, QuickJS takes a character beyond U+FFFF for two. */
const BY_CHARACTERS = '😀'.length === 2 ? 'u' : ''

/** The entries that match, each with what it has found. They take a bounded time, whatever the path is. */
export default function tryExpressions<Action>(
  r: NginxHTTPRequest,
  entries: readonly Match<Action>[],
  paths: readonly [decoded: string, encoded: string],
  isPurge: boolean,
): Match<Action>[] {
  const subjects = subjectsOf(r, entries, paths, isPurge)
  const budget = STEPS_MAX + STEPS_EACH * entries.length
  const verdicts = roughSteps(entries, subjects) > budget ? ration(entries, subjects, budget) : []
  const matches: Match<Action>[] = []
  let skipped: string | undefined
  let reserve: Reserve | undefined
  for (let at = 0; at < entries.length; at++) {
    const entry = entries[at] as Match<Action>
    const subject = subjects[at] as string
    let isMatch: boolean | undefined = verdicts[at] === undefined && isFound(r, entry, subject)
    if (verdicts[at] === 'dear') {
      reserve ??= { steps: BOUNDED_STEPS_MAX, users: verdicts.filter(is => is === 'dear').length }
      isMatch = isFoundSlowly(entry, subject, reserve)
    }
    // A purge in vain costs a fetch, and no more.
    if (isMatch ?? isPurge) matches[matches.length] = entry
    else if (isMatch === undefined) skipped = entry[1]
  }
  if (skipped)
    r.error(`raft-nginx: the rule ${skipped} was skipped: matching this URL could take too long`)
  return matches
}

function subjectsOf(
  r: NginxHTTPRequest,
  entries: readonly Match<unknown>[],
  paths: readonly [string, string],
  isPurge: boolean,
): string[] {
  const subjects: string[] = []
  let query: string | undefined
  for (let at = 0; at < entries.length; at++) {
    const flags = (entries[at] as Match<unknown>)[3]
    if (flags & QUERY) query ??= sentText(r, isPurge ? 'asked' : 'args')
    subjects[at] = flags & QUERY && query ? `${paths[1]}?${query}` : paths[flags & ENCODED ? 1 : 0]
  }
  return subjects
}

/** As if every character were a fork. That is enough for most requests. */
function roughSteps(entries: readonly Match<unknown>[], subjects: readonly string[]): number {
  let steps = 0
  for (let at = 0; at < entries.length; at++) {
    const entry = entries[at] as Match<unknown>
    const cost = (entry[5] as ExpressionProgram)[2]
    const positions = (subjects[at] as string).length + 1
    let own = cost[0] + cost[1] * positions
    // For `**` the build would add a helper that every request loads.
    for (let degree = cost[2]; degree > 0; degree--) own *= positions
    steps += own
  }
  return steps
}

function isFound(r: NginxHTTPRequest, entry: Match<unknown>, subject: string): boolean {
  const program = entry[5] as ExpressionProgram
  try {
    entry[6] = new RegExp(program[0], program[1] + BY_CHARACTERS).exec(subject)
  } catch (error) {
    r.error(`raft-nginx: the rule ${entry[1]} was skipped: ${error}`)
  }
  return Boolean(entry[6])
}

/** The steps of the bounded matcher that are left, and the number of expressions that still need it. */
interface Reserve {
  steps: number
  users: number
}

/** Undefined if its share of the steps does not suffice. So one expression cannot use up the steps of the others. */
function isFoundSlowly(
  entry: Match<unknown>,
  subject: string,
  reserve: Reserve,
): boolean | undefined {
  const program = entry[5] as ExpressionProgram
  const share = Math.floor(reserve.steps / reserve.users--)
  const budget = { steps: share }
  const found = boundedMatch(program[0], program[1] + BY_CHARACTERS, subject, budget)
  reserve.steps -= share - Math.max(0, budget.steps)
  entry[6] = found ?? null
  return found === undefined ? undefined : found !== null
}
