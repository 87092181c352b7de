/**
 * The "stager" decides whether a write of rules goes out in stages, and creates the record of its
 * rollout. The rule book calls the stager on the leader, within every write. Other writes have to
 * wait meanwhile, so the stager must be quick, and sends no requests to other members. driver.ts
 * chooses the rollout's gateways later.
 */

import type { Clock } from '../../lib/os/clock.ts'
import { namesText } from '../../lib/pure/format.ts'
import { parsedOrNull } from '../../lib/pure/parsed-or-null.ts'
import { firstFault } from '../../platform/http/route.ts'
import type { RecordReader } from '../../platform/records.ts'
import { authorText } from '../../types/change-words.ts'
import { STAGING_HEADER } from '../../types/staging-header.ts'
import { BadRule } from '../changes/plan/validation.ts'
import type { RuleBook } from '../changes/rule-book.ts'
import type { Author } from '../changes/rule-writer.ts'
import type { StagedWrite, Stager } from '../changes/staging/staged.ts'
import { type Staging, staging } from '../model/stages/api-types.ts'
import { BY_ANOTHER_CHANGE, type Moves } from './moves.ts'
import { findAffectedTraffic, isUrgent } from './reach.ts'
import { planCreation, readDefault, readRollouts, updateOperation } from './store.ts'

export interface StagerOptions {
  readonly node: RecordReader
  readonly book: RuleBook
  readonly moves: Moves
  /** Returns the members and edges of a group, or all of them for null. */
  gatewaysIn(group: string | null): string[]
  readonly clock: Pick<Clock, 'clusterMs'>
}

/** An error lists at most this many gateways. */
const CHOICES_MAX = 20

export function createStager(options: StagerOptions): Stager<Author> {
  const { node, book, moves, clock } = options
  return {
    // Returns the new rollout, or null if the write goes to all gateways at once.
    async begin(write) {
      const { author } = write
      const requested = requestedStagingOf(author)
      // Without an explicit request, the cluster's default decides. An urgent write, such as a ban,
      // then skips the stages, and need not wait for that default to be read.
      if (!(requested.staged ?? !isUrgent(write))) return null
      const clusterDefault = await readDefault(node)
      if (!(requested.staged ?? clusterDefault.staged)) return null

      checkStaging(options, requested, write)
      const { seconds = clusterDefault.seconds, probes = [], expect = [], first } = requested
      // The record starts without stages and gateways. `findAffectedTraffic` adds the sites and
      // pools whose traffic the rollout must watch.
      const newRollout = planCreation(await readRollouts(node), {
        ...(await findAffectedTraffic(write, book)),
        // The rollout consists of rules, and not of config sync's files.
        of: 'rules',
        startedAt: clock.clusterMs(),
        stages: [],
        gateways: [],
        author: authorText(author.origin.author),
        // The accessor is the public id of the author's token.
        accessor: author.accessor,
        seconds,
        probes,
        expect,
        first,
        ...(write.group !== null && { group: write.group }),
      })
      return { ...newRollout, gateways: [] }
    },
    // An undo or a rollback has dropped the staged change, so its rollout ends as withdrawn.
    // Returns the operations that update the rollout's record.
    async overtaken({ id }, why) {
      const rollout = (await readRollouts(node)).find(stored => stored.id === id)
      return rollout
        ? [
            updateOperation(
              rollout,
              await moves.endFields(rollout, 'withdrawn', why, BY_ANOTHER_CHANGE),
            ),
          ]
        : []
    },
  }
}

/**
 * Parses the header `X-Raft-Staging`, in which the command line sends `--staged` and its options.
 * An invalid header makes the write fail. If the header were ignored, the change would reach all
 * gateways at once.
 * @throws BadRule
 */
function requestedStagingOf({ staging: text }: Author): Staging {
  if (text === undefined) return {}
  const json: unknown =
    parsedOrNull(() => JSON.parse(text)) ?? parsedOrNull(() => JSON.parse(decodeURIComponent(text)))
  const { data, error } = staging.safeParse(json)
  if (data !== undefined) return data
  const fault = error.issues[0]?.path.length ? firstFault(error) : error.issues[0]?.message
  throw new BadRule(`the header ${STAGING_HEADER} must be like {"staged":true}: ${fault}`)
}

/**
 * Checks `--stage-first` and `--stage-probe`.
 * @throws BadRule
 */
function checkStaging(
  { gatewaysIn }: StagerOptions,
  { first, probes = [] }: Staging,
  { group, author }: StagedWrite<Author>,
): void {
  if (first !== undefined && !gatewaysIn(group).includes(first)) {
    const choice = namesText(gatewaysIn(group), 0, CHOICES_MAX)
    throw new BadRule(`the change cannot begin on ${first}; choose one of ${choice}`)
  }

  // A probe URL with a port could make the leader send requests to any service on the gateways'
  // hosts. So only an admin may name a port. `rights()` returns null for an admin.
  const urlWithPort = author.rights() && probes.find(url => new URL(url).port !== '')
  if (urlWithPort)
    throw new BadRule(`${urlWithPort}: only an admin's probe may name a port; leave it out`)
}
