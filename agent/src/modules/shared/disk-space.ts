import { reservedBytes } from '../../shared/lib/disk-reserve.ts'
import { sizeText } from '../../shared/lib/size-text.ts'
import { freeSpace } from '../../shared/os/files.ts'

/** A copy of a database must not take the space that the Raft log needs. @throws Error with a message for the operator */
export async function requireRoom(directory: string, bytes: number): Promise<void> {
  if (bytes <= 0) return
  const { free, whole } = await freeSpace(directory)
  const needed = bytes + reservedBytes(whole)
  if (free < needed)
    throw new Error(
      `the disk of ${directory} has ${sizeText(free)} free, and the database needs ${sizeText(needed)}`,
    )
}
