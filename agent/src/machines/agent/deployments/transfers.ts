/** Exports and uploads. Each is a file on this node, which a client reads or writes in chunks. */
import type { Stats } from 'node:fs'
import { constants, lstat, mkdir, open, readFile } from 'node:fs/promises'
import { join } from 'node:path'
import { crc32 } from 'node:zlib'
import { requireRoom } from '../../../lib/os/disk-space.ts'
import { NotServing } from '../../../store/api/node-api.ts'
import {
  CHUNK_BYTES,
  type Chunk,
  type Exported,
  type UploadRequest,
} from '../../../types/machine-data.ts'
import { PARTS } from '../../../types/machine-parts.ts'
import { DATABASE_MIB } from '../../../types/machines.ts'
import { DATA_FILE } from '../../shared/database-formats.ts'
import type { DeployedMachine, MachineAgent } from '../machine.ts'
import type { MachineProcess } from '../processes/machine-process.ts'
import { sideProcess } from '../processes/side-process.ts'

/** An upload is flushed after so many bytes: much unwritten data would hold up the fsync of the Raft log. */
const FLUSH_BYTES = 16 * CHUNK_BYTES
/** With these flags, `open` follows no link and waits for no pipe. */
const READ_UNTRUSTED = constants.O_RDONLY | constants.O_NOFOLLOW | constants.O_NONBLOCK
/** A file also has free pages, so it may exceed the limit of a database. */
const EXPORT_BYTES_MAX = 4 * DATABASE_MIB.max * 2 ** 20

function requireExport(found: Stats): Stats {
  if (found.isFile() && found.size <= EXPORT_BYTES_MAX) return found
  throw new Error('the state machine has replaced the file of the export')
}

/** @throws NotServing */
export function requireRunning(machine: DeployedMachine): MachineProcess {
  const process = machine.running()
  if (process !== null) return process
  throw new NotServing(`on this node, ${machine.records.name} is in the state "${machine.state}"`)
}

export function missingText(use: 'export' | 'upload'): string {
  return `this node does not have the ${use}: it has expired, or was begun on another node. Run the command again`
}

/** Returns the upload of a deployment's parts, and deletes it. It is empty if this node does not have it. */
export async function takeUpload(
  { directories }: MachineAgent,
  id: string | undefined,
  name: string | undefined,
): Promise<Buffer> {
  if (id === undefined || directories.useOf(id) !== 'upload' || directories.machineOf(id) !== name)
    return Buffer.alloc(0)
  const file = join(directories.pathOf(directories.reserve('work', id)), DATA_FILE)
  return readUpTo(file, PARTS.totalBytes).finally(() => directories.release(id))
}

async function readUpTo(upload: string, bytesMax: number): Promise<Buffer> {
  if ((await lstat(upload)).size <= bytesMax) return readFile(upload)
  throw new Error(`the upload exceeds ${bytesMax / 2 ** 20} MiB`)
}

/** The messages of its errors are for the operator. */
export class Transfers {
  readonly #agent: MachineAgent

  constructor(agent: MachineAgent) {
    this.#agent = agent
  }

  async export(machine: DeployedMachine): Promise<Exported> {
    const { directories } = this.#agent
    const { name } = machine.records
    const database = machine.current()?.head.database?.id
    const id = directories.reserve('work')
    try {
      await this.#makeRoom(id, machine.current()?.head.mark.stateBytes ?? 0)
      await directories.makeHome(name)
      await directories.moveIn(name, id)
      const file = join(machine.placeOf(id).directory, DATA_FILE)
      if (database === undefined) await requireRunning(machine).call('exportJson', file)
      else await this.#copy(machine, database, id)
      await directories.moveOut(name, id)
      const { size } = requireExport(await lstat(this.#fileOf(id)))
      directories.reserve('export', id, name)
      return { id, format: database === undefined ? 'json' : 'sqlite', bytes: size }
    } catch (error) {
      directories.release(id)
      throw error
    }
  }

  /** Returns the name of the state machine to which a transfer belongs. */
  machineOf(id: string): string | undefined {
    return this.#agent.directories.machineOf(id)
  }

  async download(id: string, offset: number): Promise<Chunk> {
    this.#renew('export', id, this.machineOf(id))
    const file = await open(this.#fileOf(id), READ_UNTRUSTED)
    const { buffer, bytesRead } = await file
      .stat()
      .then(requireExport)
      .then(() => file.read(Buffer.alloc(CHUNK_BYTES), 0, CHUNK_BYTES, offset))
      .finally(() => file.close())
    if (bytesRead === 0) this.#agent.directories.release(id)
    const bytes = buffer.subarray(0, bytesRead)
    return { data: bytes.toString('base64'), crc32: crc32(bytes) }
  }

  /** A chunk may be sent again. @returns the id of the upload */
  async upload({ offset, name, ...chunk }: UploadRequest): Promise<string> {
    const bytes = Buffer.from(chunk.data, 'base64')
    const end = offset + bytes.length
    if (crc32(bytes) !== chunk.crc32) throw new Error('a chunk has a wrong checksum')
    if (end > DATABASE_MIB.file * 2 ** 20)
      throw new Error(`a database may have ${DATABASE_MIB.file} MiB at most`)
    const id = chunk.id ?? this.#agent.directories.reserve('upload', undefined, name)
    this.#renew('upload', id, name)
    await this.#makeRoom(id, bytes.length)
    const file = await open(this.#fileOf(id), constants.O_WRONLY | constants.O_CREAT, 0o600)
    try {
      if ((await file.stat()).size < offset) throw new Error('an earlier chunk is missing')
      const { bytesWritten } = await file.write(bytes, 0, bytes.length, offset)
      if (bytesWritten < bytes.length) throw new Error("the leader's disk is full")
      if (end % FLUSH_BYTES === 0) await file.datasync()
    } finally {
      await file.close()
    }
    return id
  }

  /** Passes an upload to `use`, and then deletes it. If `use` throws, the upload stays for another attempt. */
  async useUpload<Result>(
    {
      id,
      name,
      bytesMax,
    }: { readonly id: string; readonly name: string; readonly bytesMax: number },
    use: (bytes: Buffer) => Promise<Result>,
  ): Promise<Result> {
    this.#renew('upload', id, name)
    const result = await use(await readUpTo(this.#fileOf(id), bytesMax))
    this.#agent.directories.release(id)
    return result
  }

  /** Copies the database in a process without the machine's code, so that an export works even if that code does not start. */
  async #copy(machine: DeployedMachine, database: string, directory: string): Promise<void> {
    const { node } = this.#agent
    const current = () =>
      machine.current()?.head.database?.id === database ? machine.current() : null
    const source = machine.records.source(node, current)
    const subject = () => ({ source, directory, current: current() })
    const process = await sideProcess(this.#agent, { machine, subject, runsMachineCode: false })
    await process
      .call('exportDatabase', machine.placeOf(database).directory)
      .finally(() => process.kill('the export is made'))
  }

  async #makeRoom(id: string, bytes: number): Promise<void> {
    const { directories } = this.#agent
    const directory = directories.pathOf(id)
    await mkdir(directory, { recursive: true, mode: 0o700 })
    await requireRoom(directory, bytes).catch(error => {
      directories.release(id)
      throw error
    })
  }

  #renew(use: 'export' | 'upload', id: string, name: string | undefined): void {
    const { directories } = this.#agent
    if (directories.useOf(id) !== use || directories.machineOf(id) !== name)
      throw new Error(missingText(use))
    directories.reserve(use, id, name)
  }

  #fileOf(id: string): string {
    return join(this.#agent.directories.pathOf(id), DATA_FILE)
  }
}
