/** Buffered rows in a form that moves to another thread without being copied again. */

import { fastSetKeyLength, keyOffset, valueOffset } from '../../api/kv/command.ts'
import type { KvRow } from '../../api/kv/row.ts'

export interface PackedRows {
  /** the fast-path sets, one after the other */
  readonly commands: ArrayBuffer
  /** for each of them three f64: its length, create index and modify index */
  readonly numbers: ArrayBuffer
}

const NUMBERS_PER_ROW = 3

type Indexes = Pick<KvRow, 'createIndex' | 'modifyIndex'>

interface RowToPack extends Indexes {
  readonly commandBuffer: Buffer | null
  readonly commandOffset: number
  readonly commandLength: number
}

interface UnpackedRow extends Indexes {
  readonly key: Uint8Array
  /** the key as text, one character per byte */
  readonly keyText: string
  readonly value: Uint8Array
}

export function pack(rows: readonly RowToPack[]): PackedRows {
  const commands = Buffer.allocUnsafeSlow(rows.reduce((sum, row) => sum + row.commandLength, 0))
  const numbers = new Float64Array(rows.length * NUMBERS_PER_ROW)
  let end = 0
  let at = 0
  for (const { commandBuffer, commandOffset, commandLength, createIndex, modifyIndex } of rows) {
    commandBuffer?.copy(commands, end, commandOffset, commandOffset + commandLength)
    end += commandLength
    numbers[at++] = commandLength
    numbers[at++] = createIndex
    numbers[at++] = modifyIndex
  }
  return { commands: commands.buffer as ArrayBuffer, numbers: numbers.buffer }
}

/** In the order of their keys. */
export function unpackSorted(packed: PackedRows): UnpackedRow[] {
  const commands = Buffer.from(packed.commands)
  const numbers = new Float64Array(packed.numbers)
  const rows: UnpackedRow[] = []
  for (let at = 0, end = 0; at < numbers.length; at += NUMBERS_PER_ROW) {
    const start = end
    end += numbers[at] as number
    const command = commands.subarray(start, end)
    const keyLength = fastSetKeyLength(command)
    const key = command.subarray(keyOffset(0), keyOffset(0) + keyLength)
    rows.push({
      key,
      keyText: key.toString('latin1'),
      value: command.subarray(valueOffset(0, keyLength)),
      createIndex: numbers[at + 1] as number,
      modifyIndex: numbers[at + 2] as number,
    })
  }
  return rows.sort((a, b) => (a.keyText < b.keyText ? -1 : 1))
}
