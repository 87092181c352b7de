/**
 * A site check that warns about the option `cacheShared`, with which the cache ignores cookies and
 * credentials. Visitors may then get each other's personal pages. The error rates that a rollout
 * watches would not show this mistake, because the wrong page has the status 200.
 */
import { hasMatcher, pathKey } from '../../model/sites/parts.ts'
import { inEachLocation, type SiteCheck } from './site-check.ts'

/** By convention, these folders hold the same files for everybody. */
const STATIC_FOLDER = /\/(?:assets|static)(?:\/|$)/

export const SHARED_CACHE_CHECK: SiteCheck = {
  reason: 'CACHE_SHARED',
  severity: 'inform',
  isReportedOnce: true,
  // The check runs on the site itself and on each of its paths. `locations` has all of them, each
  // with the options that it inherits.
  check: inEachLocation(function* (location, { name, locations }) {
    const isShared = locations.some(({ cache, cacheShared, pool }) => cache && cacheShared && pool)
    // With suffixes or a pattern (`hasMatcher`), the operator has chosen which files to share.
    const isChosen = hasMatcher(location) || STATIC_FOLDER.test(location.path ?? '')
    if (!location.cacheShared || !isShared || isChosen) return
    yield {
      field: 'cacheShared',
      message: `the cache of ${name}${location.path === undefined ? '' : pathKey(location)} ignores cookies and credentials, so visitors get each other's personal responses, unless the backends mark those as private`,
      remedy: 'share it only on paths that are the same for everybody, such as /assets',
    }
  }),
}
