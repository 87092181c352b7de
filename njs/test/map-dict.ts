import type { Dict } from '../src/memory-reads/shared-dict.ts'

/** The scripts' global `njs`. Tests may set an older version. */
export const njs = { version_number: 0x809 }
Object.assign(globalThis, { njs })

/** nginx's shared dict in memory, for tests. */
export class MapDict extends Map<string, string> implements Dict {
  readonly capacity = 2
  /** Called before each write. Tests replace it to interfere. */
  before: (key: string) => void = () => {}

  override set(key: string, value: string): this {
    this.before(key)
    return super.set(key, value)
  }

  /** As in nginx, for a zone without a timeout. */
  override clear(): void {
    if (njs.version_number === 0x803 && this.size === 0) throw new Error('the zone stays locked')
    if (njs.version_number > 0x802) super.clear()
  }

  override keys(): MapIterator<string>
  override keys(countMax: number): string[]
  override keys(countMax?: number): MapIterator<string> | string[] {
    return countMax === undefined ? super.keys() : [...super.keys()].slice(0, countMax)
  }

  freeSpace(): number {
    return 1
  }
}
