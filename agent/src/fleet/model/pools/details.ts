/** The `detail` of a socket in a pool with a health check. It has no stored verdict. */
export const OWN_SOCKETS = 'each gateway checks its own socket'
