import { dirname } from 'node:path'
import { UnreadableFile } from '../../../src/lib/os/files.ts'
import type { Disk, DiskFile } from '../../../src/store/log/disk.ts'

/** A call that changes the disk. The plan decides whether it succeeds. */
export interface Operation {
  /** 1 for the first operation */
  readonly number: number
  readonly kind:
    | 'write'
    | 'truncate'
    | 'create'
    | 'make-directory'
    | 'rename'
    | 'remove'
    | 'sync-directory'
  readonly path: string
}

/** A failure. `keep` decides which bytes of a write become durable. */
export interface Fault {
  readonly code: 'EIO' | 'ENOSPC' | 'CRASH'
  readonly keep: (offset: number, length: number) => boolean
}

interface Content {
  /** what a read returns until the power fails */
  cached: Uint8Array
  /** what is left after a power loss */
  durable: Uint8Array
}

type Node = Content | 'directory'

/** A disk in memory that fails on command. A file name is durable after its directory was synced. */
export class SimulatedDisk implements Disk {
  #names = new Map<string, Node>([['/', 'directory']])
  #durableNames = new Map<string, Node>(this.#names)
  readonly #locks = new Set<string>()
  /** parts of files that cannot be read */
  #bad: { readonly path: string; readonly from: number; readonly to: number }[] = []
  #crashed = false
  operations = 0
  /** Called for each operation; null: it succeeds. */
  plan: (operation: Operation) => Fault | null = () => null

  /** The disk at the next start. The page cache survives the end of a process, but not a power loss. */
  restarted(cause: 'process died' | 'power lost' | 'power lost, names kept'): SimulatedDisk {
    const next = new SimulatedDisk()
    const names = cause === 'power lost' ? this.#durableNames : this.#names
    for (const path of [...names.keys()].sort()) {
      const node = names.get(path)
      if (node === undefined || !next.#names.has(dirname(path))) continue
      if (node === 'directory') next.#names.set(path, node)
      else {
        const cached = cause === 'process died' ? node.cached : node.durable
        next.#names.set(path, { cached: cached.slice(), durable: node.durable.slice() })
      }
    }
    next.#durableNames = new Map(
      [...next.#names].filter(([path]) => cause !== 'process died' || this.#durableNames.has(path)),
    )
    return next
  }

  /** A copy of the file contents, as a read would return them. */
  bytes(path: string): Uint8Array {
    return this.#content(path).cached.slice()
  }

  /** Changes a file without the knowledge of the program. */
  replace(path: string, bytes: Uint8Array): void {
    const content = { cached: bytes.slice(), durable: bytes.slice() }
    this.#names.set(path, content)
    this.#durableNames.set(path, content)
  }

  /** Loses the sectors of a part of a file: reads fail there until it is written again. */
  loseSectors(path: string, from: number, to: number): void {
    this.#bad.push({ path, from, to })
  }

  /** Deletes a file without the knowledge of the program. */
  lose(path: string): void {
    this.#names.delete(path)
    this.#durableNames.delete(path)
  }

  paths(): string[] {
    return [...this.#names.keys()].sort()
  }

  async list(directory: string): Promise<string[]> {
    const paths = this.paths().filter(path => path !== '/' && dirname(path) === directory)
    return paths.map(path => path.slice(directory.length + (directory === '/' ? 0 : 1)))
  }

  async makeDirectory(path: string): Promise<boolean> {
    this.#change('make-directory', path)
    if (!this.#names.has(dirname(path))) throw failure('ENOENT')
    if (this.#names.has(path)) return false
    this.#names.set(path, 'directory')
    return true
  }

  async open(path: string, mode: 'create' | 'existing'): Promise<DiskFile> {
    if (mode === 'create') {
      this.#change('create', path)
      this.#names.set(path, { cached: new Uint8Array(0), durable: new Uint8Array(0) })
    }
    const content = this.#content(path)
    return {
      write: async (bytes, at) => this.#write(path, content, bytes, at),
      read: async (at, length) => {
        const isBad = this.#bad.some(
          bad => bad.path === path && at < bad.to && bad.from < at + length,
        )
        if (isBad) throw new UnreadableFile(path, failure('EIO'))
        return content.cached.slice(at, at + length)
      },
      size: async () => content.cached.length,
      truncate: async length => {
        this.#change('truncate', path)
        this.#restore(path, length, Number.POSITIVE_INFINITY)
        content.cached = content.cached.slice(0, length)
        content.durable = content.cached.slice()
      },
      close: async () => {},
    }
  }

  async rename(from: string, to: string): Promise<void> {
    this.#change('rename', to)
    this.#names.set(to, this.#content(from))
    this.#names.delete(from)
  }

  async remove(path: string): Promise<void> {
    this.#change('remove', path)
    this.#names.delete(path)
  }

  async syncDirectory(path: string): Promise<void> {
    this.#change('sync-directory', path)
    for (const name of this.#durableNames.keys()) {
      if (dirname(name) === path && !this.#names.has(name)) this.#durableNames.delete(name)
    }
    for (const [name, node] of this.#names) {
      if (dirname(name) === path) this.#durableNames.set(name, node)
    }
  }

  lock(path: string): { release(): void } | null {
    if (this.#locks.has(path)) return null
    this.#locks.add(path)
    return { release: () => void this.#locks.delete(path) }
  }

  #write(path: string, content: Content, bytes: Uint8Array, at: number): void {
    const fault = this.#change('write', path, true)
    this.#restore(path, at, at + bytes.length)
    const end = Math.max(content.cached.length, at + bytes.length)
    const grown = new Uint8Array(end)
    grown.set(content.cached)
    grown.set(bytes, at)
    content.cached = grown
    if (fault === null) {
      content.durable = grown.slice()
      return
    }
    const kept = [...bytes.keys()].filter(offset => fault.keep(offset, bytes.length))
    const length = Math.max(content.durable.length, at + (kept.at(-1) ?? -1) + 1)
    const torn = new Uint8Array(length)
    torn.set(content.durable)
    for (const offset of kept) torn[at + offset] = bytes[offset] ?? 0
    content.durable = torn
    throw failure(fault.code)
  }

  #restore(path: string, from: number, to: number): void {
    this.#bad = this.#bad.filter(bad => bad.path !== path || bad.to <= from || to <= bad.from)
  }

  #change(kind: Operation['kind'], path: string, isWrite = false): Fault | null {
    if (this.#crashed) throw new Error('the disk has crashed')
    this.operations++
    const fault = this.plan({ number: this.operations, kind, path })
    if (fault?.code === 'CRASH') this.#crashed = true
    if (fault !== null && !isWrite) throw failure(fault.code)
    return fault
  }

  #content(path: string): Content {
    const node = this.#names.get(path)
    if (node === undefined || node === 'directory') throw failure('ENOENT')
    return node
  }
}

function failure(code: string): Error {
  return Object.assign(new Error(`simulated ${code}`), { code })
}
