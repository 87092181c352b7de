/**
 * Works out which certificates this gateway's visitors get, for the report of `local-gateway.ts`. A
 * certificate can reach nginx through shared memory, through the files that the companion of config
 * sync writes, or through the compiler's files (a "generation"). Files take effect only with a
 * reload, so the result also says whether a reload is needed.
 */
import type { RunningGeneration } from './compiled/source.ts'
import type { GatewayReport } from './messages.ts'

export interface CertificateSources {
  /** The fingerprints in nginx's shared memory, or null if nginx has no shared memory. */
  readonly memory: readonly string[] | null
  /** The fingerprints in the files of config sync, or null if no companion reports. */
  readonly companion: string[] | null
  /**
   * The generation that nginx runs, or null if no compiler has reported. Its flags say that the
   * compiler is still reporting (`isFresh`), that the store has newer certificates (`isBehind`),
   * and that a `server` block takes its certificates from the store (`isUsed`).
   */
  readonly generation: RunningGeneration | null
}

type ServedReport = Omit<GatewayReport, 'hasKey'>

const NO_SOURCE_TEXT =
  'nginx has no shared memory, and no compiler reports what it runs: start nginx and raft-nginx-compiler'
const OLD_FILE_TEXT = 'nginx has an older certificate as a file: start raft-nginx-compiler'
/** A reload is `due` if the compiler will do it by itself, and `manual` if an operator must. */
const RELOAD_TEXTS = {
  due: 'nginx gets the last change with a pending reload: see "raft-nginx status"',
  manual: 'nginx gets the last change with its next reload: run "raft-nginx rules compile"',
} as const

/**
 * Returns the fingerprints of the served certificates, and why nginx lacks the last change, if it
 * does.
 */
export function servedCertificates({
  memory,
  companion,
  generation,
}: CertificateSources): ServedReport {
  // nginx serves what its memory holds, except in `server` blocks that read an older certificate
  // from a file. `displaced` lists the certificates that those blocks should serve.
  if (memory !== null) {
    const displaced = new Set(generation?.displaced)
    const served = memory.filter(fingerprint => !displaced.has(fingerprint))
    return { served, ...problemAndReload(generation, displaced.size > 0) }
  }

  // If nginx has no shared memory, and no `server` block uses the compiler's files, then nginx
  // serves the certificates in the companion's files.
  if (companion !== null && !generation?.isUsed) return { served: companion, problem: null }

  // If no compiler is reporting, it is unknown what nginx serves.
  if (!generation?.isFresh) {
    const affectsVisitors = generation?.isUsed && generation.isBehind
    return { served: [], problem: NO_SOURCE_TEXT, ...(affectsVisitors && { reload: 'manual' }) }
  }

  // If the companion writes files too, a certificate counts only if both sets of files have it.
  const served = generation.served.filter(fingerprint => companion?.includes(fingerprint) ?? true)
  return { served, ...problemAndReload(generation, true) }
}

/** Returns why nginx runs outdated certificate files, and what the operator can do about it. */
export function whyBehind({ isFresh, reload }: RunningGeneration): string {
  return isFresh ? RELOAD_TEXTS[reload === 'auto' ? 'due' : 'manual'] : OLD_FILE_TEXT
}

/**
 * Returns the generation's problem, and the kind of reload that it needs, if any.
 * @param affectsVisitors whether visitors notice if the generation is behind
 */
function problemAndReload(
  generation: RunningGeneration | null,
  affectsVisitors: boolean,
): Omit<ServedReport, 'served'> {
  if (!generation?.isBehind || !affectsVisitors) return { problem: generation?.problem ?? null }
  if (!generation.isFresh) return { problem: OLD_FILE_TEXT, reload: 'manual' }
  const reload = generation.reload === 'auto' ? 'due' : 'manual'
  return { problem: RELOAD_TEXTS[reload], ...(generation.isUsed && { reload }) }
}
