import { mkdir, readdir, rm } from 'node:fs/promises'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import { readIfExists, replaceDurably, syncDirectory } from '../../../lib/os/files.ts'
import { MachineDamaged } from '../../../sdk/engine/state-machine.ts'

const CURRENT = 'current'
/** Exists while the first generation is created, when there is no `current` yet. */
const BEGINNING = 'beginning'
const GENERATION = /^g[1-9][0-9]{0,8}$/

/**
 * Lets a whole LevelDB be replaced at once. Each generation is a directory, and the file `current`
 * names the valid one:
 *
 *     level-kv/current     "g2 <CRC-32 of the name>"
 *     level-kv/g2/         a LevelDB
 *
 * A restore builds g3 next to it, and then replaces `current`. All other generations are leftovers
 * of a crash.
 */
export class Generations {
  readonly #directory: string

  constructor(directory: string) {
    this.#directory = directory
  }

  /**
   * Returns the path of the valid generation, or null if the directory is new. Deletes leftovers.
   * @throws MachineDamaged if `current` is damaged, or missing though there was one
   */
  async current(): Promise<string | null> {
    await mkdir(this.#directory, { recursive: true })
    const name = await this.#currentName()
    const files = await readdir(this.#directory)
    const leftovers = files.filter(file => GENERATION.test(file) && file !== name)
    if (name === null && leftovers.length > 0 && !files.includes(BEGINNING)) {
      throw new MachineDamaged(this.#directory, `the file "${CURRENT}" is missing`)
    }
    for (const leftover of leftovers) await this.#remove(leftover)
    if (name !== null) await this.#remove(BEGINNING)
    return name === null ? null : join(this.#directory, name)
  }

  /** Returns the path of a new, empty generation. */
  async createNext(): Promise<string> {
    const name = await this.#currentName()
    if (name === null) await replaceDurably(join(this.#directory, BEGINNING), new Uint8Array(0))
    const path = join(this.#directory, `g${Number(name?.slice(1) ?? 0) + 1}`)
    await rm(path, { recursive: true, force: true })
    await mkdir(path)
    return path
  }

  /** Makes a generation the valid one. It must be complete and fsynced. */
  async activate(path: string): Promise<void> {
    await syncDirectory(this.#directory)
    const name = path.slice(this.#directory.length + 1)
    await replaceDurably(join(this.#directory, CURRENT), Buffer.from(encodeName(name)))
    await this.#remove(BEGINNING)
  }

  async #currentName(): Promise<string | null> {
    const bytes = await readIfExists(join(this.#directory, CURRENT))
    if (bytes === null) return null
    const text = Buffer.from(bytes).toString()
    const [name = ''] = text.split(' ')
    if (GENERATION.test(name) && text === encodeName(name)) return name
    throw new MachineDamaged(this.#directory, `the file "${CURRENT}" does not name a directory`)
  }

  async #remove(name: string): Promise<void> {
    await rm(join(this.#directory, name), { recursive: true, force: true })
  }
}

/**
 * The checksum matters: a flipped bit in the name would make `current()` delete the valid
 * generation.
 */
function encodeName(name: string): string {
  return `${name} ${crc32(name).toString(16).padStart(8, '0')}\n`
}
