/** The disk has lost a part of this file: its sectors cannot be read. */
export class UnreadableFile extends Error {
  override readonly name = 'UnreadableFile'
  readonly path: string

  constructor(path: string, cause: unknown) {
    super(`${path}: the disk cannot read this file`, { cause })
    this.path = path
  }
}
