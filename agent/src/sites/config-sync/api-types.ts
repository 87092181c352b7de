/**
 * Defines the JSON types of config sync's routes, `/v1/structure/…`. Config sync stores the
 * operator's nginx files as keys below a prefix; a file's name is its key without the prefix, such
 * as `http.d/shop.conf`. These keys are called the configuration keys. A revision is one numbered
 * state of all of them. A revision is created by a push (`config-sync push`), a rollback, or a
 * "plain write" of a key through `/v1/kv`. A push's base is the stored state from which its author
 * started. The field `canary` describes a "trial push": a push that runs on one gateway first,
 * before the other gateways get it.
 *
 * This file imports nothing from Node, so that the web page can use the types.
 */
import { z } from 'zod'
import type { Json } from '../../lib/pure/json-type.ts'

const text = z.string()
const index = z.int().min(0)
const time = index.describe('Unix ms.')
const history = text
  .nullable()
  .describe('A random id of the cluster and its revisions; null before the first revision.')

const change = z.strictObject({ name: text, kind: z.enum(['added', 'changed', 'deleted']) })

const fileDiff = change.extend({
  patch: text.describe('The hunks of a unified diff; empty if `hidden`.'),
  hidden: z
    .enum(['private key', 'binary', 'large'])
    .nullable()
    .describe('Why the content is not shown.'),
})

const replacedChange = z.strictObject({
  name: text,
  origin: text.describe('The replaced change as text, such as "revision 4, push by ann".'),
})
const replaced = z.array(replacedChange).describe('The changes of others that a push overwrote.')

/** One state of all configuration keys, and the change that produced it. */
const revision = z
  .strictObject({
    number: index.describe('Counts from 1.'),
    index: index.describe('Log index from which the keys had this state.'),
    time,
    kind: z
      .enum(['push', 'rollback', 'keys', 'initial'])
      .describe(
        'keys: plain writes of keys, whose author is unknown. initial: the keys before the first push.',
      ),
    author: text.describe('The name that the client has given.'),
    token: text.nullable().describe("Name or accessor of the client's token."),
    message: text,
    forced: z.array(text).describe('Files in which changes of others were overwritten by force.'),
    replaced,
    restored: index
      .nullable()
      .describe(
        'The revision that a rollback restored. After an undo: the revision from which the changed files come.',
      ),
    canary: text.nullable().describe('The gateway that ran the revision first, as a trial push.'),
    changes: z.array(change),
  })
  .meta({ id: 'Revision' })

/** A push that one gateway runs first. It becomes a revision when it is promoted. */
const trialPush = z
  .strictObject({
    id: text,
    node: text,
    index: index.describe('Log index at which the trial push began or ended on `node`.'),
    state: z.enum(['running', 'promoted', 'withdrawn']),
    reason: text.nullable().describe('Why the trial push was withdrawn.'),
    time,
    healthyForMs: index,
    author: text,
    message: text,
  })
  .meta({ id: 'TrialPush' })

/** What the nginx of one member runs. */
const gateway = z.strictObject({
  id: text,
  state: text.describe('A state of config sync, `off`, or `silent` if the agent does not respond.'),
  index: index.nullable().describe('Log index of the keys that nginx runs.'),
  revision: index
    .nullable()
    .describe(
      'The revision that nginx runs. Null if nginx runs none, a trial push, or a revision that is no longer kept.',
    ),
  error: text.nullable(),
  warning: text.optional().describe('What the host lacks for the files, and what nginx warns of.'),
})

/** What the nginx of one edge runs. */
export const edgeState = gateway.omit({ id: true, revision: true }).extend({
  tried: index.nullable().describe('Log index of the newest keys that were tried.'),
  runsCanaries: z.boolean().describe('Whether the edge can run a trial push.'),
})

/** A group of edges that report the same state. */
const edgesState = edgeState.extend({ nodes: z.array(text), revision: gateway.shape.revision })

export const fleetStatus = z
  .strictObject({
    prefix: text,
    history,
    newest: revision.nullable(),
    canary: trialPush.nullable().describe('The last trial push, until another push follows.'),
    gateways: z.array(gateway),
    edges: z
      .array(edgesState)
      .optional()
      .describe(
        'Only with `?edges`, in a cluster with edges. Edges in equal states share an entry.',
      ),
  })
  .meta({ id: 'ConfigSyncFleet' })

export const revisionList = z.strictObject({ revisions: z.array(revision) })

export const revisionDiff = z
  .strictObject({ from: index, to: index, files: z.array(fileDiff) })
  .meta({ id: 'RevisionDiff' })

export const changeResult = z.strictObject({
  history,
  revision: revision.nullable().describe('Null if no key was changed.'),
  canary: trialPush
    .nullable()
    .describe('The trial push that the request has started or withdrawn.'),
})

/** The result of a push. It repeats `replaced`, because a preview or trial push has no revision. */
export const pushResult = changeResult.extend({ replaced })

export const PATHS_MAX = 5_000
const path = text.max(4_096)
const paths = z.array(path).max(PATHS_MAX)

/** Something that a directive expects of its host. */
const hostNeed = z.object({
  kind: text.max(32).describe('address, port, path, backend, user or pid.'),
  values: z.array(path).max(4),
  source: text.max(5_000).describe('The directive and its file.'),
})

const hostDifference = z.object({
  kind: hostNeed.shape.kind,
  text: text.max(10_000).describe('A sentence without its subject, the host.'),
})

/** Asks a gateway about the files on its host, before a push of /etc/nginx. */
export const fileQuestion = z.object({
  needed: paths.describe('Paths that must exist.'),
  added: z
    .array(z.strictObject({ path, sha256: text.max(64) }))
    .max(PATHS_MAX)
    .describe('The files that the push adds. For a symbolic link, the target path is hashed.'),
  needs: z.array(hostNeed).max(PATHS_MAX).optional().describe('What the files expect of a host.'),
})

export const fileAnswer = z.object({
  lacks: paths,
  differs: paths.describe('The paths in `added` that exist with another content.'),
  unmet: z.array(hostDifference).max(PATHS_MAX).optional(),
  error: text.max(400).nullable().describe('Why the gateway could not check its files.'),
})

export const fileCheckReply = z.strictObject({
  gateways: z.array(fileAnswer.extend({ nodes: z.array(text) })),
})

/** The agent's response to a status report from its companion process. */
export const reportReply = z.strictObject({
  prefix: text,
  question: fileQuestion
    .extend({ id: index })
    .optional()
    .describe('A file check, which the companion answers in its next report.'),
})

export type HostNeed = Json<typeof hostNeed>
export type HostDifference = Json<typeof hostDifference>
export type FileQuestion = Json<typeof fileQuestion>
export type FileAnswer = Json<typeof fileAnswer>
export type FileCheckReply = Json<typeof fileCheckReply>
export type ReportReply = Json<typeof reportReply>
export type FileChange = Json<typeof change>
export type FileDiff = Json<typeof fileDiff>
export type ReplacedChange = Json<typeof replacedChange>
export type Revision = Json<typeof revision>
export type TrialPush = Json<typeof trialPush>
export type GatewayState = Json<typeof gateway>
export type EdgesState = Json<typeof edgesState>
export type FleetStatus = Json<typeof fleetStatus>
export type RevisionList = Json<typeof revisionList>
export type RevisionDiff = Json<typeof revisionDiff>
export type ChangeResult = Json<typeof changeResult>
export type PushResult = Json<typeof pushResult>
