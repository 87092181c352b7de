/**
 * Files that a feature adds to each generation, beside those of the rules. The agent has a `PartSource`; the compiler
 * (sites/compiler/agent) gets its JSON, and turns it into files with a `PartRenderer`.
 */
import type { Cancel } from '../../lib/os/clock.ts'

export interface PartContent {
  /** Changes whenever `json` does. At most 200 characters. */
  readonly digest: string
  readonly json: unknown
}

export interface PartSource {
  /** Null while the agent cannot be sure of the content: the compiler then keeps its files. Must be cheap. */
  digest(): string | null
  /** Called only if the compiler has another digest. */
  content(): PartContent | Promise<PartContent>
  /** True for a moment while content is on its way that new rules need: the compiler gets both together, and reloads once. */
  isComing?(): boolean
  /** True while nginx serves from these files, and runs older ones. */
  isMissed?(): boolean
  /** The listener is called when the digest may have changed. */
  onChange(listener: () => void): Cancel
  /**
   * @param digest of the content that nginx's workers run; null: none, or unknown
   * @param report of the `PartFiles` that they run; unchecked
   */
  setRunning(digest: string | null, report: unknown): void
}

export interface PartContext {
  readonly reload: 'auto' | 'manual'
  /** What `nginx -T` prints, without the files of the generation. Empty if nginx has refused its configuration so far. */
  readonly dump: string
  /** The names of each site with TLS, its id first. Its server includes the folder `certificates/ID`, with `_` for `*`. */
  readonly sites?: readonly (readonly string[])[]
  /** The ids of the sites for TCP among them. Each needs `tls.pem` in the folder `streamFolderOf`, or no such folder. */
  readonly secureStreams?: readonly string[] | undefined
  /** Root reads no file for the agent that this user does not own. Null: unknown. */
  readonly agentUid: number | null
  /** Text of a file of the part in the newest generation; null: there is none. */
  previous(name: string): string | null
}

export interface PartFiles {
  /** name in the generation, which must have a folder → text */
  readonly files: ReadonlyMap<string, string>
  /** Lines for the end of `http.conf`. Each `{{dir}}` becomes the generation's directory. */
  readonly http: string
  /** JSON for `setRunning`, at most 1 MB. A change of this alone causes no reload. */
  readonly report?: unknown
}

/**
 * Runs as root, so it validates `json`. Called again when the digest or the context changes.
 * @throws Error with a message for the operator; the part's previous files stay
 */
export type PartRenderer = (json: unknown, context: PartContext) => PartFiles

/** Returns a site's id in a form that is safe for the names of files and folders: `_` replaces `*`. */
export function siteFileName(siteId: string): string {
  return siteId.replace('*', '_')
}

/** The same for a site for TCP. No script can choose its certificate, so the folder exists only while it has one. */
export function streamFolderOf(siteId: string): string {
  return `${siteFileName(siteId)}+tcp`
}
