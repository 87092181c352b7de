/**
 * Sends the events of `GET /v1/watch`: each change of the keys below a prefix becomes a Server-Sent
 * Event, until the client disconnects. The changes come from the `ChangeFeed`, which holds the
 * state machine's latest changes in memory. `Watches` listens to the feed, and wakes one `Watcher`
 * for each client whose prefix has changed.
 *
 * A watcher keeps no queue. It remembers the index up to which it has sent everything, and reads
 * the feed from there when its socket accepts more data. So a slow client costs no memory; if the
 * feed has discarded the entries that the client needs next, the watch ends with `event: dropped`.
 *
 * A client that reconnects sends the last id it has seen (`Last-Event-ID`) and misses nothing: ids
 * are log indexes, which are the same on every node.
 */
import type { ServerResponse } from 'node:http'
import { bufferOf } from '../../lib/os/buffers.ts'
import type { Change, EntryChanges } from '../../store/api/kv/change.ts'
import type { ChangeFeed } from '../../store/engines/kv/change-feed.ts'

/** Selects the keys that the client may see. Null stands for all keys. */
export type KeyFilter = ((key: Uint8Array) => boolean) | null

/**
 * Why a watch ends: the feed has discarded changes that the client needs (`compacted`), this agent
 * ends the stream and the client should reconnect (`closing`), or the client has lost the right to
 * watch.
 */
type DropReason = 'compacted' | 'closing' | 'forbidden'

/** Returns the event for a log entry's visible changes below the prefix, or '' if it has none. */
function changeEvent(
  { index, changes }: EntryChanges,
  prefix: Uint8Array,
  isVisible: KeyFilter,
): string {
  const seesAllKeys = prefix.length === 0 && isVisible === null
  const visible = seesAllKeys
    ? changes
    : changes.filter(({ key }) => startsWith(key, prefix) && (isVisible === null || isVisible(key)))
  if (visible.length === 0) return ''
  const json = visible.map(changeJson).join(',')
  return event('change', index, `{"index":${index},"changes":[${json}]}`)
}

/**
 * Returns a bookmark: an event that tells the client that it has all changes up to `index`, so that
 * it can resume from there.
 */
function bookmarkEvent(index: number): string {
  return event('bookmark', index, `{"index":${index}}`)
}

/**
 * The last event of a watch. It has no id, so that the client resumes after the last change it has
 * received.
 */
function droppedEvent(reason: DropReason): string {
  return `event: dropped\ndata: {"reason":"${reason}"}\n\n`
}

function event(name: string, id: number, data: string): string {
  return `id: ${id}\nevent: ${name}\ndata: ${data}\n\n`
}

function changeJson({ key, value, flags }: Change): string {
  const name = keyJson(bufferOf(key))
  if (value === null) return `{"op":"delete",${name}}`
  return `{"op":"set",${name},"value":"${bufferOf(value).toString('base64')}","flags":${flags}}`
}

/** A key that is not UTF-8 is also sent as base64, since different keys may have the same text. */
function keyJson(key: Buffer): string {
  const text = key.toString('utf8')
  const exact = Buffer.from(text).equals(key) ? '' : `,"keyBase64":"${key.toString('base64')}"`
  return `"key":${JSON.stringify(text)}${exact}`
}

function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  return (
    key.length >= prefix.length &&
    bufferOf(key).compare(prefix, 0, prefix.length, 0, prefix.length) === 0
  )
}

/** The number of entries that are read from the feed at a time. */
const READ_ENTRIES = 256
/**
 * The amount of text that is given to the socket at a time. This is the memory that a watcher uses
 * beside the socket's own buffer.
 */
const WRITE_BYTES = 64 * 1024

interface WatcherOptions {
  readonly feed: ChangeFeed
  readonly outgoing: ServerResponse
  readonly prefix: Uint8Array
  /** The log index up to which the client has all changes. */
  readonly after: number
  /**
   * Returns the filter for the keys that the client may see now, or `forbidden` if it has lost the
   * right to watch.
   */
  readonly currentFilter: () => KeyFilter | 'forbidden'
  /** Called when the feed no longer has the changes that the client needs next. */
  readonly onDrop: () => void
}

/** One client that watches a prefix. */
class Watcher {
  readonly #feed: ChangeFeed
  readonly #outgoing: ServerResponse
  readonly #prefix: Uint8Array
  readonly #currentFilter: WatcherOptions['currentFilter']
  readonly #onDrop: () => void
  /**
   * All changes up to this index were sent, or are not for this client. It does not advance while
   * the watcher is idle; `wake` and `sendBookmark` move it past the entries for other prefixes.
   */
  #position: number
  /** Whether everything in the feed was sent. */
  #idle = false
  /** The monotonic time in ms at which the socket became full, or null while it accepts data. */
  #blockedAt: number | null = null

  constructor({ feed, outgoing, prefix, after, currentFilter, onDrop }: WatcherOptions) {
    this.#feed = feed
    this.#outgoing = outgoing
    this.#prefix = prefix
    this.#position = after
    this.#currentFilter = currentFilter
    this.#onDrop = onDrop
    outgoing.on('drain', () => {
      this.#blockedAt = null
      this.sendPending()
    })
  }

  /**
   * Notes that the log entry with the index `first`, or a later one, may have changes to send.
   * @returns whether `sendPending` must be called
   */
  wake(first: number): boolean {
    if (!this.#idle) return false
    this.#idle = false
    this.#position = Math.max(this.#position, first - 1)
    return true
  }

  /** Sends changes from the feed until there are no more or the socket is full. */
  sendPending(): void {
    const filter = this.#currentFilter()
    if (filter === 'forbidden') {
      this.end('forbidden')
      return
    }
    while (this.#blockedAt === null && !this.#idle && !this.#outgoing.writableEnded) {
      const entries = this.#feed.read(this.#position, READ_ENTRIES)
      if (entries === null) {
        this.#onDrop()
        this.end('compacted')
        return
      }
      let text = ''
      for (const entry of entries) {
        text += changeEvent(entry, this.#prefix, filter)
        this.#position = entry.index
        if (text.length >= WRITE_BYTES) break
      }
      if (text !== '') this.#write(text)
      else if (entries.length < READ_ENTRIES) this.#idle = true
    }
  }

  /** Sends a bookmark if the client is up to date. Disconnects a client that has read nothing for `blockedMsMax`. */
  sendBookmark(blockedMsMax: number): void {
    if (this.#blockedAt !== null) {
      if (performance.now() - this.#blockedAt > blockedMsMax) this.#outgoing.destroy()
      return
    }
    if (this.#currentFilter() === 'forbidden') {
      this.end('forbidden')
      return
    }
    if (!this.#idle) return
    this.#position = Math.max(this.#position, this.#feed.appliedIndex)
    this.#write(bookmarkEvent(this.#position))
  }

  /** Sends the first event, a bookmark with the index at which the watch starts, and then all later changes. */
  start(): void {
    this.#write(`retry: 1000\n${bookmarkEvent(this.#position)}`)
    this.sendPending()
  }

  end(reason: DropReason): void {
    if (!this.#outgoing.writableEnded) this.#outgoing.end(droppedEvent(reason))
  }

  #write(text: string): void {
    if (!this.#outgoing.write(text)) this.#blockedAt = performance.now()
  }
}

/** The interval between a watcher's bookmarks: events that carry only the current log index. */
const BOOKMARK_MS = 10_000
/**
 * Watchers are split into this many groups. Each timer tick sends the bookmarks of one group, which
 * spreads the work over `BOOKMARK_MS`.
 */
const BOOKMARK_GROUPS = 40
/** A client whose socket accepts no data for this long is disconnected. */
const BLOCKED_MS_MAX = 60_000

/** All watchers of one agent. A change wakes only the watchers of its prefix, once per event-loop tick. */
export class Watches {
  size = 0
  /** The number of clients that were dropped because they read too slowly. */
  dropped = 0
  readonly feed: ChangeFeed
  readonly #groups: readonly Set<Watcher>[]
  readonly #woken = new Set<Watcher>()
  #added = 0
  #nextGroup = 0
  #scheduled = false
  #timer: NodeJS.Timeout | null = null

  constructor(feed: ChangeFeed) {
    this.feed = feed
    this.#groups = Array.from({ length: BOOKMARK_GROUPS }, () => new Set())
  }

  /**
   * Serves one client until it disconnects.
   * @returns a function that ends the watch; the client then reconnects and resumes
   */
  add(options: Omit<WatcherOptions, 'feed' | 'onDrop'>): () => void {
    const onDrop = () => void this.dropped++
    const watcher = new Watcher({ ...options, feed: this.feed, onDrop })
    this.size++

    const group = this.#groups[this.#added++ % BOOKMARK_GROUPS]
    const target = { kind: 'prefix' as const, bytes: options.prefix }
    const unsubscribe = this.feed.listen(target, first => {
      if (watcher.wake(first)) this.#schedule(watcher)
    })
    group?.add(watcher)
    this.#timer ??= setInterval(() => this.#sendBookmarks(), BOOKMARK_MS / BOOKMARK_GROUPS).unref()

    options.outgoing.once('close', () => {
      this.size--
      unsubscribe()
      group?.delete(watcher)
      this.#woken.delete(watcher)
    })

    watcher.start()
    return () => watcher.end('closing')
  }

  /** Ends all watches because the server closes. Clients resume with their last event id, here or on another node. */
  close(): void {
    if (this.#timer !== null) clearInterval(this.#timer)
    this.#timer = null
    for (const group of this.#groups) for (const watcher of group) watcher.end('closing')
  }

  /**
   * Lets a watcher send after the current event-loop tick, so that the responses to writes go out
   * before their change events.
   */
  #schedule(watcher: Watcher): void {
    this.#woken.add(watcher)
    if (this.#scheduled) return
    this.#scheduled = true
    setImmediate(() => {
      this.#scheduled = false
      const woken = [...this.#woken]
      this.#woken.clear()
      for (const wokenWatcher of woken) wokenWatcher.sendPending()
    })
  }

  #sendBookmarks(): void {
    this.#nextGroup = (this.#nextGroup + 1) % BOOKMARK_GROUPS
    for (const watcher of this.#groups[this.#nextGroup] ?? []) watcher.sendBookmark(BLOCKED_MS_MAX)
  }
}
