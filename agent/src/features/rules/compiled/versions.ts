/**
 * The rows of each kind, with a digest of their content. The agent and the compiler each compute it from their own rows.
 * Where the two are equal, a request may take the compiled way.
 */
import { hash } from 'node:crypto'

const DIGITS = 12
const MODULUS = 16 ** DIGITS

export class KindRows {
  readonly rows = new Map<string, string>()
  /** of the rows' hashes, so their order does not matter */
  #sum = 0

  /** `0` without rows. */
  get version(): string {
    return this.#sum.toString(16)
  }

  /** @param text null deletes */
  set(name: string, text: string | null): void {
    const old = this.rows.get(name) ?? null
    if (old === text) return
    this.#sum = (this.#sum + MODULUS - hashOf(name, old) + hashOf(name, text)) % MODULUS
    if (text === null) this.rows.delete(name)
    else this.rows.set(name, text)
  }
}

function hashOf(name: string, text: string | null): number {
  return text === null ? 0 : Number.parseInt(digestOf(`${name}\t${text}`), 16)
}

export function digestOf(text: string): string {
  return hash('sha256', text).slice(0, DIGITS)
}

/** The directory in which the agent has a file for each worker that may take the compiled way without asking njs. */
export function markerDirectory(agentSocket: string, versions: string): string {
  return `${markersOf(agentSocket)}/${digestOf(versions)}`
}

export function markersOf(agentSocket: string): string {
  return `${agentSocket}.now`
}
