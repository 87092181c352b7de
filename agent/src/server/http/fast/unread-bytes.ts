const NOTHING = Buffer.alloc(0)

/** Received bytes that belong to no request that was started. */
export class UnreadBytes {
  #chunks: Buffer[] = []
  #bytes = 0

  get bytes(): number {
    return this.#bytes
  }

  push(chunk: Buffer): void {
    this.#chunks.push(chunk)
    this.#bytes += chunk.length
  }

  /** Returns all bytes without removing them. */
  peekAll(): Buffer {
    if (this.#chunks.length > 1) this.#chunks = [Buffer.concat(this.#chunks, this.#bytes)]
    return this.#chunks[0] ?? NOTHING
  }

  /** Removes and returns the first bytes. @param bytes at most as many as there are */
  take(bytes: number): Buffer {
    const all = this.peekAll()
    this.#chunks = bytes < all.length ? [all.subarray(bytes)] : []
    this.#bytes -= bytes
    return bytes < all.length ? all.subarray(0, bytes) : all
  }

  takeAll(): Buffer {
    return this.take(this.#bytes)
  }
}
