/**
 * The benchmark `rolling`: what clients notice while the parts of a store restart.
 *
 *     traffic.ts, watcher.ts ──▶ three hosts, each an nginx (nginx.ts) before a member of the store
 *     events.ts restarts them     raft-nginx.ts, etcd.ts
 */

import type { Nginx } from './nginx.ts'

export interface Call {
  readonly method: 'GET' | 'POST' | 'PUT'
  readonly path: string
  readonly headers?: Readonly<Record<string, string>>
  readonly body?: string
}

export type ReadKind = 'read' | 'linearizable read' | 'stale read'

/** Every key of the load begins with it. */
export const PREFIX = 'rolling-'

/** The HTTP API of a store. */
export interface StoreApi {
  readonly hasOnceOnlyWrites: boolean
  /** @param once with an `Idempotency-Key` */
  write(key: string, value: string, once: boolean): Call
  read(key: string, kind: ReadKind): Call
  /** Null: the store has no blocking queries. */
  readonly blockingQuery: ((key: string, index: string) => Call) | null
  /** Watches `PREFIX`. @param after position of the last known change; 0: only new changes */
  watch(after: number): Call
  /** The values, as base64, in one line of a watch, and the position behind them. Null for other lines. */
  changesIn(line: string): { readonly position: number; readonly values: readonly string[] } | null
}

export interface Host {
  readonly nginx: Nginx
  /** Ends the member of the store, and waits until it has exited. */
  stopMember(signal: 'SIGTERM' | 'SIGKILL'): Promise<void>
  /** Ends what the store runs on this host beside its member. */
  stopHelpers(): Promise<void>
  /** Starts the processes of the store that do not run, and waits until the member is ready. */
  start(): Promise<void>
  /** Makes the member fall silent with its connections open. */
  freeze(): void
}

export interface Fleet {
  readonly name: 'raft-nginx' | 'etcd'
  readonly api: StoreApi
  readonly hosts: readonly Host[]
  leader(): Promise<Host>
  /** Upgrades one host after the other to this build. Null: there is nothing to upgrade. */
  readonly upgrade: (() => Promise<void>) | null
}

export interface FleetOptions {
  /** a real path */
  readonly directory: string
  /** first of 300 loopback ports */
  readonly basePort: number
  readonly nginx: string
  /** Registers how to end what was started. */
  readonly teardown: (end: () => Promise<unknown>) => void
}
