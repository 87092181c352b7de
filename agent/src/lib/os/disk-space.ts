import { reservedBytes } from '../pure/disk-reserve.ts'
import { sizeText } from '../pure/format.ts'
import { freeSpace } from './files.ts'

/** A disk has too little free space. The message is for the operator. */
export class NoRoom extends Error {}

/** A copy of a database must not take the space that the Raft log needs. @throws NoRoom */
export async function requireRoom(directory: string, bytes: number): Promise<void> {
  if (bytes <= 0) return
  const { free, whole } = await freeSpace(directory)
  const needed = bytes + reservedBytes(whole)
  if (free < needed)
    throw new NoRoom(
      `the disk of ${directory} has ${sizeText(free)} free, and the database needs ${sizeText(needed)}`,
    )
}
