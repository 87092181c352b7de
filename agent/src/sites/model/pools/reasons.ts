/** The reason codes of the guards of pools. Their clients choose which of them refuse. */

/** Working backends would leave, and no backend of the pool would answer. */
export const BACKENDS_DOWN = 'BACKENDS_DOWN'
/** Working backends would leave, and some of the new ones do not answer. */
export const SOME_BACKENDS_DOWN = 'SOME_BACKENDS_DOWN'
/** Working backends would leave, no new ones come, and those that stay do not answer. */
export const REMAINING_BACKENDS_DOWN = 'REMAINING_BACKENDS_DOWN'
/** A location of a site would move from a working pool to a new one whose backends do not answer. */
export const SITE_BACKENDS_DOWN = 'SITE_BACKENDS_DOWN'
/**
 * Working backends would leave for sockets that do not answer, or for loopback ports that answer
 * only on some gateways.
 */
export const LOCAL_BACKENDS_DOWN = 'LOCAL_BACKENDS_DOWN'
/** The same for the backends that stay, if no new ones come. */
export const REMAINING_LOCAL_BACKENDS_DOWN = 'REMAINING_LOCAL_BACKENDS_DOWN'
/** A location of a site that works would get a directory that a gateway cannot serve. */
export const DIRECTORY_LOST = 'DIRECTORY_LOST'
/** No backend would be in the state `up`. */
export const NO_BACKEND_UP = 'NO_BACKEND_UP'
/** All backends would be replaced by names that have no address. */
export const BACKENDS_UNRESOLVED = 'BACKENDS_UNRESOLVED'
/** A lasting pool would get an end. */
export const POOL_EXPIRES = 'POOL_EXPIRES'

export const NEW_BACKENDS_DOWN: readonly string[] = [BACKENDS_DOWN, SOME_BACKENDS_DOWN]
/** The findings that a gateway lacks a site's new target. */
export const LOCAL_TARGET_LOST: readonly string[] = [
  LOCAL_BACKENDS_DOWN,
  REMAINING_LOCAL_BACKENDS_DOWN,
  DIRECTORY_LOST,
]

/** `PUT /v1/sites/{name}` refuses a change for these reasons, unless the request has `force`. */
export const SITE_BACKEND_REASONS = [
  ...NEW_BACKENDS_DOWN,
  REMAINING_BACKENDS_DOWN,
  SITE_BACKENDS_DOWN,
]
