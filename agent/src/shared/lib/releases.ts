/**
 * All releases, oldest first. To open a release, give the last row its commit and add a row. The types of `since`, the
 * cluster's highest feature level, the check of new fields during an upgrade, and the tests of upgrades follow from this table.
 */
export const RELEASES = {
  '1.0': { version: '1.0.0', commit: '8fa3816', featureLevel: 0 },
  '1.1': { version: '1.1.0', commit: 'bfadb2e', featureLevel: 3 },
  '1.2': { version: '1.2.0', commit: 'fdeac375', featureLevel: 4 },
  '1.3': { version: '1.3.0', commit: 'e98d7ded', featureLevel: 5 },
  '1.4': { version: '1.4.0', commit: '62c51c04', featureLevel: 6 },
  '1.5': { version: '1.5.0', commit: 'b7abdf48', featureLevel: 7 },
  '1.6': { version: '1.6.0', commit: '6164a489', featureLevel: 8 },
  '1.7': { version: '1.7.0', commit: '47d27752a', featureLevel: 9 },
  '1.8': { version: '1.8.0', commit: null, featureLevel: 10 },
} as const

export type Release = keyof typeof RELEASES

/** The release that this source becomes. */
export const THIS_RELEASE = Object.keys(RELEASES).at(-1) as Release

/** The release of a version such as `1.3.0`. Null: the table lacks it, so it is a later one. */
export function releaseOf(version: string): Release | null {
  const release = version.split('.', 2).join('.')
  return Object.hasOwn(RELEASES, release) ? (release as Release) : null
}

/** A cluster has this level once all of its members and edges run the release, or a later one. */
export function featureLevelOf(release: Release): number {
  return RELEASES[release].featureLevel
}

/** A part of a request that agents of earlier releases would leave out or misread. */
export interface NewPart {
  /** The first release that knows it. */
  readonly since: Release
  /** For a refusal, such as `a pattern with a scheme`. */
  readonly what: string
}

/** The part that needs the latest release; of several such parts, the first. */
export function newestPart(parts: readonly NewPart[]): NewPart | undefined {
  return parts.toSorted((a, b) => featureLevelOf(b.since) - featureLevelOf(a.since))[0]
}
