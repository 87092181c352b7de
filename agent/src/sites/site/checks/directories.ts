/**
 * A guard, that is, a check that the leader runs before it commits a change. This guard asks every
 * gateway about the directories that a change adds to a site: whether they exist, have files, and
 * can be read by nginx. An unusable directory is reported as `DIRECTORY_UNUSABLE`. If that
 * directory would replace one that works, or other working content, the finding is
 * `DIRECTORY_LOST`, which is a loss.
 *
 * A guard returns its findings as `Observation`s. A "location" is the site itself or one of its
 * paths. A gateway reports the state `filled` for a readable directory that has files.
 */

import { namesText } from '../../../lib/pure/format.ts'
import type { Guard, Observation } from '../../changes/guards/guard.ts'
import { DIRECTORY_LOST } from '../../model/pools/reasons.ts'
import type { ResolvedLocation } from '../../model/sites/locations.ts'
import { pathKey } from '../../model/sites/parts.ts'
import { hasTarget } from '../../model/sites/path-changes.ts'
import {
  DIRECTORIES_MAX,
  type DirectoryState,
  type DirectoryStates,
  type EveryGateway,
} from '../../pools/feature.ts'
import {
  affectedSiteName,
  fullFieldName,
  remarkToObservation,
  type SiteChange,
  siteChangesOf,
} from './site-check.ts'

const DIRECTORY_UNUSABLE = 'DIRECTORY_UNUSABLE'
/**
 * The maximum number of new directories that are checked in one request. It is half of the
 * gateways' limit, because each new directory is checked together with the directory it replaces.
 */
const NEW_DIRECTORIES_MAX = DIRECTORIES_MAX / 2

/** Any state of a directory in which it cannot serve files. */
type UnusableState = Exclude<DirectoryState, 'filled'>

/** For each fault of a directory: the words for the message, and the advice. */
const FAULTS: Readonly<Record<UnusableState, readonly [what: string, remedy: string]>> = {
  missing: ['does not exist', 'copy it to every gateway, or correct its path'],
  empty: ['is empty', 'copy the files to every gateway, or correct its path'],
  unreadable: ["is closed to nginx's user", 'let that user enter it and the directories above it'],
  outside: ['is not below the setting sites.roots', 'move it, or change that setting'],
}

interface NewDirectory {
  readonly site: string
  readonly group: string | undefined
  readonly field: string
  /** The directory's path on the gateways' disks. */
  readonly path: string
  /**
   * The same location before the change. Undefined if it is new, or if the site was switched off.
   */
  readonly replaced: ResolvedLocation | undefined
}

export function directoryGuard(gateways: Pick<EveryGateway, 'directories'>): Guard {
  const observeGroup = async (all: readonly NewDirectory[], group: string | undefined) => {
    const inGroup = all.filter(directory => directory.group === group)
    const paths = inGroup.flatMap(({ path, replaced }) => [path, replaced?.directory ?? path])
    const states = await gateways.directories([...new Set(paths)], group)
    return inGroup.flatMap(directory => directoryObservations(directory, states))
  }
  return {
    reasons: { [DIRECTORY_UNUSABLE]: 'inform', [DIRECTORY_LOST]: 'confirm' },
    concerns: change => affectedSiteName(change) !== undefined,
    check(changes, context) {
      const all = [...siteChangesOf(changes, context, NEW_DIRECTORIES_MAX)].flatMap(newDirectories)
      if (all.length === 0) return []

      // A site that is limited to a group of gateways needs its directories only on those gateways.
      const groups = new Set(all.map(({ group }) => group))
      const found = [...groups].map(group => observeGroup(all.slice(0, NEW_DIRECTORIES_MAX), group))
      return Promise.all(found).then(lists => lists.flat())
    },
  }
}

/**
 * Returns the directories that this change adds. A directory that several paths inherit is listed
 * once, for the location that sets it.
 */
function newDirectories({ name, before, after }: SiteChange): NewDirectory[] {
  if (after === null || after.spec.off) return []
  const { group } = after.stored
  const old = before === null || before.spec.off ? [] : before.locations
  const found: NewDirectory[] = []
  for (const location of after.locations) {
    const { directory: path, owner } = location
    const replaced = old.find(oldLocation => pathKey(oldLocation) === pathKey(location))
    const isUnchanged = replaced?.directory === path && before?.stored.group === group
    if (path === undefined) continue
    const field = fullFieldName(after, owner, 'directory')
    // `owner` is the entry of `paths` that sets the directory, or undefined if the site itself sets
    // it. The first location is the site itself.
    const isInherited =
      owner === undefined ? location !== after.locations[0] : pathKey(owner) !== pathKey(location)
    if (!isUnchanged && !isInherited) found.push({ site: name, group, field, path, replaced })
  }
  return found
}

/** Returns one finding for each kind of fault that some gateways report for the directory. */
function directoryObservations(directory: NewDirectory, states: DirectoryStates): Observation[] {
  const { site, field, path, replaced } = directory
  const stateOn = (node: string, directoryPath = path) => states.get(node)?.get(directoryPath)
  const nodes = [...states.keys()]
  const isFilledAnywhere = nodes.some(node => stateOn(node) === 'filled')

  // Before the change, the location worked on a gateway if its old directory has files there, or if
  // it had another target, such as backends.
  const workedBefore = (node: string): boolean =>
    replaced?.directory === undefined
      ? replaced !== undefined && hasTarget(replaced)
      : stateOn(node, replaced.directory) === 'filled'

  return (Object.keys(FAULTS) as UnusableState[]).flatMap(fault => {
    const failing = nodes.filter(node => stateOn(node) === fault)
    const losesFiles = failing.some(workedBefore)
    // The user may be about to fill a new directory that is empty on all gateways.
    const isEmptyEverywhere = fault === 'empty' && !isFilledAnywhere
    if (failing.length === 0 || (isEmptyEverywhere && !losesFiles)) return []

    const [what, remedy] = FAULTS[fault]
    const remark = { field, message: `${path} ${what} on ${namesText(failing)}`, remedy }
    if (!losesFiles) return [remarkToObservation(DIRECTORY_UNUSABLE, site, remark)]
    return [{ ...remarkToObservation(DIRECTORY_LOST, site, remark), override: '--force' }]
  })
}
