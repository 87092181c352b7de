/** The `detail` of a socket in a pool with a health check. It has no stored verdict. */
export const OWN_SOCKETS = 'each gateway checks its own socket'
/** Ends the `detail` of a check to which php-fpm responds that it lacks the script. */
export const SCRIPT_UNKNOWN = 'php-fpm does not find the script (see --php-root)'
/** Ends the `detail` of a backend whose host name cannot be looked up. It keeps its last addresses. */
export const NAME_SERVER_FAILS = 'its name server fails'
