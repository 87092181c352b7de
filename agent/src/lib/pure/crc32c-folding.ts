/**
 * Shortens long input to about 3 KiB with the same CRC-32C, by XOR alone and 16 bytes at a time.
 *
 * A CRC is the remainder of a division, so adding a multiple of its polynomial changes nothing. One such multiple has only six
 * terms: x^209 + x^144 + x^54 + x^39 + x^14 + 1. So has its 128th power, in which each term stands for a block of 16 bytes.
 * Adding it clears the first block, and XORs that block into five later ones.
 *
 * JavaScript has no 128-bit XOR, so the loop is WebAssembly.
 */

const BLOCK_BYTES = 16
const DEGREE = 209
const LOWER_TERMS = [144, 54, 39, 14, 0]
/** Bytes that are folded at once: they fit into the CPU's first cache. */
const WINDOW_BYTES = 24 * 1024

interface Routine {
  readonly memory: Uint8Array
  /** XORs each block before the offset `end` into five later blocks. `end` must be above 0. */
  readonly fold: (end: number) => void
}

declare const WebAssembly: {
  Module: new (bytes: Uint8Array) => object
  Instance: new (
    module: object,
  ) => { exports: { memory: { buffer: ArrayBuffer }; fold: Routine['fold'] } }
}

/** undefined: not needed yet */
let routine: Routine | null | undefined

/**
 * @param bytes at least 4
 * @returns the shortened input, valid until the next call. Its CRC must be computed from the initial value 0.
 *   Null if this process cannot run the routine
 */
export function folded(bytes: Uint8Array): Uint8Array | null {
  if (routine === undefined) routine = load()
  if (routine === null) return null
  const { memory, fold } = routine
  // CRC-32C starts from 0xffffffff, which equals starting from 0 with the first four bytes inverted.
  let length = 0
  for (; length < 4; length++) memory[length] = ~(bytes[length] as number)
  for (let at = length; at < bytes.length; at += WINDOW_BYTES) {
    const part = bytes.subarray(at, at + WINDOW_BYTES)
    memory.set(part, length)
    length += part.length
    const end = (Math.floor(length / BLOCK_BYTES) - DEGREE) * BLOCK_BYTES
    if (end <= 0) continue
    fold(end)
    memory.copyWithin(0, end, length)
    length -= end
  }
  return memory.subarray(0, length)
}

/** Null without WebAssembly (`--jitless`), without SIMD, or under a limit for virtual memory. */
function load(): Routine | null {
  try {
    const { exports } = new WebAssembly.Instance(new WebAssembly.Module(moduleOf(foldBody())))
    return { memory: new Uint8Array(exports.memory.buffer), fold: exports.fold }
  } catch {
    return null
  }
}

// The numbers below are those of WebAssembly's binary format.
const TYPE = { i32: 0x7f, v128: 0x7b, func: 0x60, none: 0x40 }
const OP = { loop: 0x03, end: 0x0b, brIf: 0x0d, get: 0x20, set: 0x21, tee: 0x22 }
const I32 = { const: 0x41, add: 0x6a, lessThan: 0x49 }
const V128 = { load: [0xfd, 0x00], store: [0xfd, 0x0b], xor: [0xfd, 0x51] }
const SECTION = { type: 1, func: 3, memory: 5, export: 7, code: 10 }
const EXPORT = { func: 0, memory: 2 }

function foldBody(): number[] {
  const end = 0
  const at = 1
  const block = 2
  const blocksAhead = (count: number) => [Math.log2(BLOCK_BYTES), ...leb128(count * BLOCK_BYTES)]
  return [
    ...vector([1, TYPE.i32], [1, TYPE.v128]),
    // do { block = memory[at]
    ...[OP.loop, TYPE.none, OP.get, at, ...V128.load, ...blocksAhead(0), OP.set, block],
    // memory[at + distance] ^= block
    ...LOWER_TERMS.flatMap(term => [
      ...[OP.get, at, OP.get, at, ...V128.load, ...blocksAhead(DEGREE - term)],
      ...[OP.get, block, ...V128.xor, ...V128.store, ...blocksAhead(DEGREE - term)],
    ]),
    // } while ((at += 16) < end)
    ...[OP.get, at, I32.const, BLOCK_BYTES, I32.add, OP.tee, at],
    ...[OP.get, end, I32.lessThan, OP.brIf, 0, OP.end],
    OP.end,
  ]
}

/** A module that exports one page of memory (64 KiB), and the function `fold` with one parameter. */
function moduleOf(body: readonly number[]): Uint8Array {
  const ascii = (text: string) => [...text].map(char => char.charCodeAt(0))
  const section = (id: number, ...items: number[][]) => [id, ...sized(vector(...items))]
  const exported = (name: string, kind: number) => [...sized(ascii(name)), kind, 0]
  return Uint8Array.from([
    ...[...ascii('\0asm'), 1, 0, 0, 0],
    ...section(SECTION.type, [TYPE.func, ...vector([TYPE.i32]), ...vector()]),
    ...section(SECTION.func, [0]),
    ...section(SECTION.memory, [0, 1]),
    ...section(SECTION.export, exported('fold', EXPORT.func), exported('memory', EXPORT.memory)),
    ...section(SECTION.code, sized(body)),
  ])
}

function vector(...items: number[][]): number[] {
  return [...leb128(items.length), ...items.flat()]
}

function sized(bytes: readonly number[]): number[] {
  return [...leb128(bytes.length), ...bytes]
}

function leb128(value: number): number[] {
  return value < 0x80 ? [value] : [(value & 0x7f) | 0x80, ...leb128(value >>> 7)]
}
