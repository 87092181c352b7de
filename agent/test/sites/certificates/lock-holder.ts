/** The holder of the lock of certificates, in the test's own process: a store in memory, and "port 80". */
import { once } from 'node:events'
import { createServer } from 'node:http'
import { setTimeout as sleep } from 'node:timers/promises'
import { oneAtATime } from '../../../src/lib/os/one-at-a-time.ts'
import { StoreKey } from '../../../src/platform/key-file.ts'
import type { RecordFeed } from '../../../src/platform/records.ts'
import { httpChallenges } from '../../../src/sites/certificates/filler.ts'
import type { OrdererContext } from '../../../src/sites/certificates/order-context.ts'
import { newSecrets } from '../../../src/sites/certificates/replacing.ts'
import {
  CertificateStore,
  put,
  type State,
  type Write,
} from '../../../src/sites/certificates/store.ts'
import { dueTasks, runTasks } from '../../../src/sites/certificates/tasks.ts'
import type { KvAnswer, KvQuery } from '../../../src/store/api/kv/query.ts'
import type { Operation } from '../../../src/store/api/kv/transaction.ts'
import type { Owner } from '../../whole-cluster/harness.ts'

export class LockHolder {
  readonly key = new StoreKey()
  readonly store: CertificateStore
  readonly #rows = new Map<string, { key: Buffer; value: Uint8Array; modifyIndex: number }>()
  readonly #feed = { reservedKeysVersion: 0 }
  readonly #inTurn = oneAtATime()
  readonly #dnsHook: string | null
  #lock = new AbortController()

  constructor(dnsHook: string | null = null) {
    this.#dnsHook = dnsHook
    const query = (asked: KvQuery) =>
      (asked.kind === 'get'
        ? { kind: 'get', row: this.#rows.get(String(asked.key)) ?? null }
        : { kind: 'rows', rows: [...this.#rows.values()] }) as unknown as KvAnswer
    this.store = new CertificateStore({ query }, this.#feed as RecordFeed)
  }

  get state(): State {
    return this.store.state
  }

  get orderer(): OrdererContext {
    const { signal } = this.#lock
    const nothing = () => {}
    return {
      store: this.store,
      dnsHook: this.#dnsHook,
      signal,
      lockLost: signal,
      logger: { info: nothing, warn: nothing, error: nothing },
      change: async plan => {
        signal.throwIfAborted()
        await this.change(plan)
      },
      storeKey: () => this.key,
      publish: () => this.store.read(),
      reports: async () => [],
      edgeReports: async () => [],
    }
  }

  async start(owner: Owner, httpPort: number): Promise<void> {
    await this.change(() => [put('secrets', '', newSecrets(this.key))])
    const server = createServer(({ url = '' }, response) => {
      response.end(httpChallenges(this.state).get(url.split('/').at(-1) ?? ''))
    })
    await once(server.listen(httpPort, '127.0.0.1'), 'listening')
    owner.teardown(() => {
      server.close().closeAllConnections()
      this.#lock.abort()
    })
    void this.#work(this.orderer)
  }

  /** The holder loses all that it has not stored, and another one takes over. */
  crash(): void {
    this.#lock.abort()
    this.#lock = new AbortController()
    void this.#work(this.orderer)
  }

  change(plan: (state: State) => readonly Operation[]): Promise<void> {
    return this.#inTurn(async () => {
      await this.store.change(this.#write, plan)
      await this.store.read()
    })
  }

  readonly #write: Write = async operations => {
    const modifyIndex = ++this.#feed.reservedKeysVersion
    for (const { verb, key: bytes, value } of operations) {
      const key = Buffer.from(bytes)
      if (verb === 'delete') this.#rows.delete(String(key))
      else this.#rows.set(String(key), { key, value, modifyIndex })
    }
    return true
  }

  async #work(orderer: OrdererContext): Promise<void> {
    for (; !orderer.lockLost.aborted; await sleep(100)) {
      await runTasks(orderer, this.store.read, () => dueTasks(this.state, Date.now()))
    }
  }
}
