/** What `init` and `join` write into nginx.conf. A request may also have temporary files open. */
export const RAISED_LIMITS = { connections: 16_384, openFiles: 32_768 } as const

/** At the end of the line `worker_connections`, it says that the limits are raised for sites. */
export const RAISED_COMMENT = '# raft-nginx'
