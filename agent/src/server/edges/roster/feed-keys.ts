/**
 * Brings the feed key and the feed address of each voter into the ledger, once the cluster has an edge or a token for edges.
 * A voter repeats a notice to the leader until it finds its line.
 */
import { z } from 'zod'
import type { Cancel, Clock } from '../../../lib/os/clock.ts'
import { publicKeyText } from '../../../lib/os/key-pairs.ts'
import { messageOf } from '../../../lib/pure/error-message.ts'
import type { Logger } from '../../../lib/pure/logger.ts'
import { parsedOrNull } from '../../../lib/pure/parsed-or-null.ts'
import type { Ledger } from '../../../platform/ledger.ts'
import { decodeConfiguration } from '../../../raft/codec.ts'
import type { NodeId } from '../../../raft/types.ts'
import type { NodeApi } from '../../../store/api/node-api.ts'
import { NOTICE } from '../../../store/api/notices.ts'
import type { ConfiguredEngine } from '../../../store/engines/registry.ts'
import type { TcpTransport } from '../../../store/peers/tcp-transport.ts'
import { edgeKey, feedAddress } from './api-types.ts'
import { feedKeyOf } from './keys.ts'
import type { Roster } from './roster.ts'
import { VOTER_FEED_PREFIX, voterFeedEdit } from './voter-feeds.ts'

const RETRY_MS = 500
const announcement = z.object({ key: edgeKey, address: feedAddress })

export interface FeedKeyOptions {
  /** `feed` is null if this host feeds nobody. */
  readonly config: {
    readonly raftDir: string
    readonly tree: { readonly feed: { readonly address: string } | null }
  }
  readonly node: Pick<NodeApi<never, unknown>, 'status'>
  readonly engine: ConfiguredEngine
  readonly ledger: Ledger
  readonly roster: Roster
  readonly peers: Pick<TcpTransport, 'notify' | 'onNotice'>
  readonly clock: Pick<Clock, 'after'>
  readonly logger: Logger
  readonly stopping: AbortSignal
}

/** Does nothing while this host does not vote. */
export function recordFeedKeys(options: FeedKeyOptions): Cancel {
  const { config, node, peers, roster, clock, logger } = options
  let cancelRetry: Cancel | null = null
  let lastProblem = ''
  const check = async (): Promise<void> => {
    const isDone = await announce(options).catch(error => {
      const problem = messageOf(error)
      if (problem !== lastProblem)
        logger.warn(
          { problem },
          'this voter cannot send changes to edges yet, because it could not store its public signing key in the cluster. It keeps trying; check that the cluster has a leader',
        )
      lastProblem = problem
      return false
    })
    if (isDone || cancelRetry !== null || options.stopping.aborted) return
    cancelRetry = clock.after(RETRY_MS, () => {
      cancelRetry = null
      void check()
    })
  }
  peers.onNotice((from, notice) => {
    if (notice[0] !== NOTICE.feedKey || node.status().role !== 'leader') return
    const text = Buffer.from(notice.subarray(1)).toString()
    const own = parsedOrNull(() => announcement.parse(JSON.parse(text)))
    // The voter asks again.
    if (own !== null) record(options, from, own).catch(() => {})
  })
  const stop = config.tree.feed === null ? null : roster.onChange(() => void check())
  void check()
  return () => {
    stop?.()
    cancelRetry?.()
  }
}

/** @returns whether nothing is left to do */
async function announce(options: FeedKeyOptions): Promise<boolean> {
  const { config, node, peers, roster } = options
  const { id, leader, members } = node.status()
  const votes = members.some(member => member.id === id && member.role === 'voter')
  if (!votes || config.tree.feed === null || !roster.isInUse) return true
  const own = { key: publicKeyText(await feedKeyOf(config)), address: config.tree.feed.address }
  const recorded = roster.voters().find(({ name }) => name === id)
  if (recorded?.key === own.key && recorded.address === own.address) return true
  const notice = Buffer.concat([Buffer.of(NOTICE.feedKey), Buffer.from(JSON.stringify(own))])
  if (leader === id) await record(options, id, own)
  else if (leader !== null) peers.notify(leader, notice)
  return false
}

/** Also deletes the lines of former members. */
async function record(
  { engine, ledger }: FeedKeyOptions,
  name: NodeId,
  own: z.infer<typeof announcement>,
): Promise<void> {
  const { members } = decodeConfiguration(engine.stateMachine.applied().configuration)
  const voter = members.find(({ id, role }) => id === name && role === 'voter')
  if (voter === undefined || voter.incarnation === '') return
  const former = [...ledger.list(VOTER_FEED_PREFIX).keys()].filter(each =>
    members.every(({ id }) => id !== each),
  )
  await ledger.change([
    voterFeedEdit({ name, ...own }, voter.incarnation),
    ...former.map(each => ({ name: VOTER_FEED_PREFIX + each, value: null })),
  ])
}
