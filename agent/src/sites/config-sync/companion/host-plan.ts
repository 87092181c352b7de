/**
 * Decides what a release changes among a host's files, and what the host must remember to go back.
 * It does no I/O; host-files.ts reads the inputs and carries the plan out.
 */

import type { LoadedFiles } from './loaded-files.ts'
import type { OwnPath, OwnVersion, OwnVersions, RevisionLog } from './own-versions.ts'
import { contentOf, type PathEntry, satisfies } from './path-entry.ts'

export interface PathRecord {
  /** What the host had at the path before config sync. */
  readonly original: PathEntry
  /** What the cluster had for the path in the release that was installed last. */
  readonly installed: PathEntry
}

export interface HostPlan {
  /** The new entry for each path that has to change. */
  readonly edits: ReadonlyMap<string, PathEntry>
  /** A message for each file that was changed both on this host and in the cluster. */
  readonly conflicts: readonly string[]
  /** The active files that a rollback leaves on this host, although its revision lacks them. */
  readonly keptOwn: readonly string[]
  /** The content of `host-files.json` after the edits. */
  readonly known: Readonly<Record<string, PathRecord>>
  /** The content of `own-versions.json` after the edits. */
  readonly own: OwnVersions
}

export interface PlanInputs {
  /** Log index of the release. */
  readonly index: number
  readonly log: RevisionLog
  /** The release's entries, by path. */
  readonly pushed: ReadonlyMap<string, PathEntry>
  /** What is on disk at each path that the plan may change. */
  readonly local: ReadonlyMap<string, PathEntry>
  readonly loaded: Pick<LoadedFiles, 'byWildcard' | 'entryOf'>
  readonly records: HostPlan['known']
  readonly own: OwnVersions
}

interface PathState {
  readonly path: string
  readonly local: PathEntry
  /** Undefined if the release does not have the path. */
  readonly pushed: PathEntry | undefined
  /** Undefined if the previous release did not have the path. */
  readonly record: PathRecord | undefined
  readonly own: OwnPath
}

interface Decision {
  /** What the path gets. Undefined: it stays as it is. */
  readonly target?: PathEntry
  /** Whether `target` is what the host had of its own at the restored revision. */
  readonly isOwn?: boolean
  readonly isConflict?: boolean
  /** The own version that this release ends. */
  readonly ended?: Omit<OwnVersion, 'until'> | undefined
}

/** Matches a file in the usual folders from which nginx includes all files. */
export const ENABLING_FOLDERS = /\/(?:sites-enabled|conf\.d)\/[^/]+$/

export function planHostFiles(inputs: PlanInputs): HostPlan {
  const { index, pushed, loaded, own } = inputs
  const states = [...inputs.local].map(([path, local]) => stateOf(path, local, inputs))
  const planner = new PathPlanner(inputs, states)
  const edits = new Map<string, PathEntry>()
  const conflicts: string[] = []
  const keptOwn: string[] = []
  const known: Record<string, PathRecord> = {}
  // What the host had of its own at a path that the plan leaves out is not lost.
  const untouched = Object.entries(own.paths).filter(([path]) => !inputs.local.has(path))
  const paths: Record<string, OwnPath> = Object.fromEntries(untouched)

  for (const state of states) {
    const { path, local, record = { original: local } } = state
    const decision = planner.decide(state)
    const { target = local } = decision
    if (!satisfies(local, target)) edits.set(path, target)
    if (decision.isConflict)
      conflicts.push(
        `${path} was changed on this host and in the cluster. Move it away, or push it from this host with --force`,
      )
    if (planner.keepsOwn(state, decision)) keptOwn.push(path)
    if (state.pushed !== undefined)
      known[path] = { original: record.original, installed: state.pushed }
    const ownPath = ownPathAfter(state, decision, inputs)
    if (ownPath.versions.length > 0) paths[path] = ownPath
  }

  const unpushed = [...loaded.byWildcard].filter(path => !pushed.has(path))
  const firstSeen = unpushed.map(path => [path, own.firstSeen[path] ?? own.index] as const)
  const next = { index, paths, firstSeen: Object.fromEntries(firstSeen) }
  return { edits, conflicts, keptOwn, known, own: next }
}

function stateOf(path: string, local: PathEntry, inputs: PlanInputs): PathState {
  const { index, log, pushed, records, own } = inputs
  const record = records[path]
  const { versions: stored = [], left = null } = own.paths[path] ?? {}
  // In a cluster that was replaced, the log indexes begin anew.
  const versions = stored.map(version =>
    version.until > index ? { ...version, from: 0, until: index } : version,
  )
  // A record in the format of 1.4.0 has only the original.
  const addedAt = record && versions.length === 0 ? log.addedAt(path) : undefined
  if (record && addedAt !== undefined)
    versions.push({ entry: record.original, from: 0, until: addedAt, insteadOf: null })
  return { path, local, pushed: pushed.get(path), record, own: { versions, left } }
}

function ownPathAfter(
  { pushed, own }: PathState,
  { target, isOwn, ended }: Decision,
  { index, log }: PlanInputs,
): OwnPath {
  const all = [...own.versions, ...(ended ? [{ ...ended, until: index }] : [])]
  const versions = all.filter(({ until }) => log.isInReach(until))
  if (target === undefined) return { versions, left: own.left }
  return { versions, left: isOwn || pushed === undefined ? contentOf(target) : null }
}

class PathPlanner {
  readonly #inputs: PlanInputs
  /**
   * Whether nginx already runs all that the release changes. Somebody has then tried edits on this
   * host in order to push them, and a rollback takes them back here too. Otherwise an edit that
   * nginx runs was merely taken along, and is the host's own.
   */
  readonly #runsRelease: boolean

  constructor(inputs: PlanInputs, states: readonly PathState[]) {
    this.#inputs = inputs
    this.#runsRelease = states.every(({ path, local, pushed = null, record }) => {
      const isChanged = contentOf(pushed) !== contentOf(record?.installed ?? null)
      const loaded = inputs.loaded.entryOf(path)
      return !isChanged || contentOf(loaded === undefined ? local : loaded) === contentOf(pushed)
    })
  }

  decide(state: PathState): Decision {
    const { pushed, record } = state
    if (record !== undefined) return this.#follow(state, record)
    return pushed === undefined ? this.#revisit(state) : this.#takeOver(state, pushed)
  }

  /** Whether the host will differ from the release in a way that the operator may not expect. */
  keepsOwn({ path, pushed }: PathState, { target, isOwn }: Decision): boolean {
    if (!isOwn || this.#inputs.pushed.size === 0) return false
    return pushed !== undefined || (target !== null && this.#isEnabling(path))
  }

  /** Decides for a path that is new in the release. */
  #takeOver({ path, local }: PathState, pushed: PathEntry): Decision {
    const { loaded, records, own } = this.#inputs
    // A file that equals the pushed one may have been saved for this push, and its content is safe
    // in the revision. Any other file exists only here, as do all files before the first push.
    const mayBeUnloaded = contentOf(local) === contentOf(pushed) && Object.keys(records).length > 0
    const ran = mayBeUnloaded ? loaded.entryOf(path) : undefined
    const isKnown = ran !== undefined && (ran !== null || this.#isEnabling(path))
    const entry = isKnown && contentOf(ran) !== contentOf(local) ? ran : local
    const from = loaded.byWildcard.has(path) ? (own.firstSeen[path] ?? own.index) : 0
    return { target: pushed, ended: { entry, from, insteadOf: null } }
  }

  /** Decides for a path that the previous release had. */
  #follow(state: PathState, record: PathRecord): Decision {
    const { path, local, pushed, own } = state
    if (pushed !== undefined && satisfies(record.installed, pushed)) return {}
    const insteadOf = pushed === undefined ? null : contentOf(pushed)
    const { isRollback, entry } = this.#inputs.log.returnOf(path, own.versions, insteadOf)

    const isOwn = entry !== undefined
    const planned = isOwn ? entry : pushed
    const target = planned === undefined ? this.#afterRemoval(state, record) : planned

    const content = contentOf(local)
    const installed = contentOf(record.installed)
    if (content === installed) return { target, isOwn }

    // Somebody has edited the file on this host.
    const isSaved = local === null || (isRollback && content === own.left)
    if (!isSaved && pushed === undefined && contentOf(target) === installed) return {}
    const isConflict = !isSaved && content !== contentOf(target)
    return {
      target,
      isOwn,
      isConflict,
      ended: isRollback ? undefined : this.#ownEdit(state, record),
    }
  }

  /** Returns what a path gets that has left the release in another way than by a rollback. */
  #afterRemoval({ path, local, own }: PathState, { original }: PathRecord): PathEntry {
    if (this.#inputs.pushed.size === 0) return original
    const last = own.versions.findLast(({ insteadOf }) => insteadOf === null)
    if (last && this.#inputs.log.isOnlyTried(path, last)) return last.entry
    // The file was deleted on purpose. The original must not enable its `server` blocks again.
    return local === null || this.#isEnabling(path) ? null : original
  }

  /** Returns the edit of a pushed file as an own version, if it was not made for this release. */
  #ownEdit({ path, local }: PathState, { installed }: PathRecord): Decision['ended'] {
    const entry = this.#inputs.loaded.entryOf(path)
    if (this.#runsRelease || entry === undefined || contentOf(entry) !== contentOf(local)) return
    return { entry, from: 0, insteadOf: contentOf(installed) }
  }

  /** Decides for a path that only earlier releases had. */
  #revisit({ path, local, own }: PathState): Decision {
    if (contentOf(local) !== own.left) return {}
    const { entry } = this.#inputs.log.returnOf(path, own.versions, null)
    if (entry === undefined || contentOf(entry) === own.left) return {}
    return { target: entry, isOwn: true, ended: { entry: local, from: 0, insteadOf: null } }
  }

  /** Whether a file at this path is active merely by existing. */
  #isEnabling(path: string): boolean {
    return ENABLING_FOLDERS.test(path) || this.#inputs.loaded.byWildcard.has(path)
  }
}
