/** How something is doing, as a colour and a few words. */

export type Tone = 'good' | 'warn' | 'bad' | 'idle'

export interface Condition {
  readonly tone: Tone
  readonly text: string
  readonly cause?: string
}

const RANKS: Readonly<Record<Tone, number>> = { bad: 0, warn: 1, good: 2, idle: 2 }

export function worstFirst(one: Pick<Condition, 'tone'>, other: Pick<Condition, 'tone'>): number {
  return RANKS[one.tone] - RANKS[other.tone]
}

/** Of equally bad ones the first. */
export function worstOf(first: Condition, ...others: readonly Condition[]): Condition {
  return [first, ...others].sort(worstFirst)[0] ?? first
}
