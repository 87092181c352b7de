/** What one worker of nginx may have open. */
export interface WorkerLimits {
  readonly connections: number
  readonly openFiles: number
}

/** What a worker has if nginx.conf sets neither limit. systemd and most shells give a process so many files. */
export const UNSET_LIMITS: WorkerLimits = { connections: 512, openFiles: 1_024 }

/** What `init` and `join` write into nginx.conf. A request may also have temporary files open. */
export const RAISED_LIMITS = { connections: 16_384, openFiles: 32_768 } as const

/** At the end of the line `worker_connections`, it says that the limits are raised for sites. */
export const RAISED_COMMENT = '# raft-nginx'
