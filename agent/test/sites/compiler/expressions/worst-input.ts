/**
 * Searches for the input on which an expression is slowest. A backtracking matcher takes more than linear time only if some text
 * can be read by a repetition, and also leads from there to a later repetition. So each candidate reaches a repetition (or the
 * start, where the search repeats), repeats such a text, and then ends in a way that may fail.
 */
import type { Node } from './pcre-syntax.ts'
import { stepsOf } from './steps.ts'

export interface Input {
  readonly start: string
  readonly repeated: string
  readonly end: string
}

/** Each order of preference gives other examples for a class of characters. */
const PREFERENCES = ['a0/ ', '/. ,', '0,; ', ' ;.\\']
const ENDINGS = ['', '/!\n!']
/** Candidates are tried at one, two and three times this length. Those whose steps grow fastest are tried at full length. */
const TRIAL_BYTES = 60
const TRIAL_STEPS_MAX = 20_000
const FINALISTS = 3

export function worstInput(
  tree: Node,
  bytes: number,
  stepsMax: number,
): Input & { readonly steps: number } {
  const stepsFor = ({ start, repeated, end }: Input, count: number, max: number): number =>
    stepsOf(tree, start + repeated.repeat(Math.max(0, count)) + end, max)
  const trials = candidatesOf(tree).map(input => {
    const count = Math.ceil(TRIAL_BYTES / input.repeated.length)
    const [once = 0, twice = 0, thrice = 0] = [1, 2, 3].map(times =>
      stepsFor(input, times * count, TRIAL_STEPS_MAX),
    )
    const added = count * input.repeated.length
    const curve = thrice > TRIAL_STEPS_MAX ? thrice : (thrice - 2 * twice + once) / added ** 2
    return { input, slope: (thrice - twice) / added, curve }
  })
  const steepest = trials.reduce((one, other) => (other.slope > one.slope ? other : one))
  let worst = { ...steepest.input, steps: steepest.slope * bytes }
  const curved = trials.filter(({ curve }) => curve > 0).sort((a, b) => b.curve - a.curve)
  for (const { input } of curved.slice(0, FINALISTS)) {
    if (worst.steps > stepsMax) break
    const count = (bytes - input.start.length - input.end.length) / input.repeated.length
    const steps = stepsFor(input, Math.floor(count), stepsMax)
    if (steps > worst.steps) worst = { ...input, steps }
  }
  return worst
}

function candidatesOf(tree: Node): Input[] {
  const found = new Map<string, Input>()
  for (const [turn, preference] of PREFERENCES.entries()) {
    const loops = [{ before: '', body: preference.charAt(0) }]
    const whole = example(tree, '', { turn, preference, loops })
    for (const { before: start, body } of loops) {
      const later = [...loops, { before: whole, body: '' }].filter(({ before }) =>
        before.startsWith(start),
      )
      const texts = later.flatMap(({ before, body: next }) => {
        const between = before.slice(start.length)
        return [between, between + next, between.charAt(0)]
      })
      for (const repeated of [body, ...texts].filter(Boolean))
        for (const end of ENDINGS)
          found.set(`${start}\0${repeated}\0${end}`, { start, repeated, end })
    }
  }
  return [...found.values()]
}

interface Walk {
  /** chooses the branch of each group that the example goes on with */
  readonly turn: number
  readonly preference: string
  /** gets each repetition: the text that reaches it, and a text that it repeats */
  readonly loops: { before: string; body: string }[]
}

/** @returns `before`, followed by a short text that the node matches */
function example(node: Node, before: string, walk: Walk): string {
  if (node.type === 'set') {
    const preferred = [...walk.preference].find(each => node.bytes[each.charCodeAt(0)])
    return before + (preferred ?? String.fromCharCode(node.bytes.lastIndexOf(1)))
  }
  if (node.type === 'repeat') {
    const body = example(node.body, before, walk).slice(before.length)
    if (node.max > 1) walk.loops.push({ before, body })
    return before + body.repeat(Math.min(node.min, 64))
  }
  if (node.type !== 'group') return before
  const texts = node.branches.map(nodes =>
    nodes.reduce((text, each) => example(each, text, walk), before),
  )
  return /[=!]/.test(node.kind) ? before : (texts[walk.turn % texts.length] ?? before)
}
