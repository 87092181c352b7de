/** Decides which writes of rules go out in stages, and makes their rollouts. It runs within the write, so it asks no member. */

import { BadRule } from '../../changes/plan/validation.ts'
import type { RuleBook } from '../../changes/rule-book.ts'
import type { Author } from '../../changes/rule-writer.ts'
import type { StagedWrite, Stager } from '../../changes/staging/staged.ts'
import { firstFault } from '../../http/route.ts'
import { parsedOrNull } from '../../lib/parsed-or-null.ts'
import { namesText } from '../../model/gateways/progress-text.ts'
import { authorText } from '../../model/history/words.ts'
import { STAGING_HEADER, type Staging, staging } from '../../model/rollouts/api-types.ts'
import type { Clock } from '../../os/clock.ts'
import { finishInTurns } from '../../os/turns.ts'
import type { RecordReader } from '../../platform/records.ts'
import { type Moves, SOMEBODY } from './moves.ts'
import { isUrgent, reachOf } from './reach.ts'
import { addition, readDefault, readRollouts, update } from './store.ts'

export interface StagerOptions {
  readonly node: RecordReader
  readonly book: RuleBook
  readonly moves: Moves
  /** Returns the members and edges of a group, or all of them for null. */
  gatewaysIn(group: string | null): string[]
  readonly clock: Pick<Clock, 'wallMs'>
}

const CHOICES_MAX = 20

export function stagerOf(options: StagerOptions): Stager<Author> {
  const { node, book, moves, clock } = options
  return {
    async begin(write) {
      const { author } = write
      const wish = wishOf(author)
      const usual = await readDefault(node)
      const isStaged = wish.staged ?? (usual.staged && !(await finishInTurns(isUrgent(write))))
      if (!isStaged) return null
      checkWish(options, wish, write)
      const { seconds = usual.seconds, probes = [], expect = [], first } = wish
      const start = addition(await readRollouts(node), {
        ...(await finishInTurns(reachOf(write, book))),
        of: 'rules',
        startedAt: Math.round(clock.wallMs()),
        stages: [],
        gateways: [],
        author: authorText(author.origin.author),
        accessor: author.accessor,
        seconds,
        probes,
        expect,
        first,
        ...(write.group !== null && { group: write.group }),
      })
      return { ...start, gateways: [] }
    },
    async overtaken({ id }, why) {
      const rollout = (await readRollouts(node)).find(each => each.id === id)
      return rollout
        ? [update(rollout, await moves.ending(rollout, 'withdrawn', why, SOMEBODY))]
        : []
    },
  }
}

/** A header that cannot be read fails the write: the change would otherwise reach everybody. @throws BadRule */
function wishOf({ staging: text }: Author): Staging {
  if (text === undefined) return {}
  const json: unknown =
    parsedOrNull(() => JSON.parse(text)) ?? parsedOrNull(() => JSON.parse(decodeURIComponent(text)))
  const { data, error } = staging.safeParse(json)
  if (data !== undefined) return data
  const fault = error.issues[0]?.path.length ? firstFault(error) : error.issues[0]?.message
  throw new BadRule(`the header ${STAGING_HEADER} must be like {"staged":true}: ${fault}`)
}

/** @throws BadRule */
function checkWish(
  { gatewaysIn }: StagerOptions,
  { first, probes = [] }: Staging,
  { group, author }: StagedWrite<Author>,
): void {
  if (first !== undefined && !gatewaysIn(group).includes(first)) {
    const choice = namesText(gatewaysIn(group), 0, CHOICES_MAX)
    throw new BadRule(`the change cannot begin on ${first}; choose one of ${choice}`)
  }
  // The leader would send that request to any service on the hosts of the gateways.
  const withPort = author.rights() && probes.find(url => new URL(url).port !== '')
  if (withPort)
    throw new BadRule(`${withPort}: only an admin's probe may name a port; leave it out`)
}
