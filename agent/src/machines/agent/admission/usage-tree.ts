/** An amount and who holds it, as a tree: the whole, its state machines, and their callers. A change takes logarithmic time. */
export class UsageTree {
  amount = 0
  /** Holds, oldest first, a function that ends the stream for each share that this caller can lose. */
  endings: Set<() => void> | undefined
  readonly #name: string
  readonly #whole: UsageTree | undefined
  /** A part is listed only while it holds something. */
  #parts: Map<string, UsageTree> | undefined
  /** The same parts as a binary heap, with the largest first. */
  readonly #heap: UsageTree[] = []
  /** This part's index in the heap of `#whole`. */
  #at = 0

  constructor(name = '', whole?: UsageTree) {
    this.#name = name
    this.#whole = whole
  }

  get largest(): UsageTree | undefined {
    return this.#heap[0]
  }

  find(name: string): UsageTree | undefined {
    return this.#parts?.get(name)
  }

  findOrAdd(name: string): UsageTree {
    const known = this.find(name)
    if (known !== undefined) return known
    const part = new UsageTree(name, this)
    this.#parts ??= new Map()
    this.#parts.set(name, part)
    part.#at = this.#heap.push(part) - 1
    return part
  }

  add(change: number): void {
    this.amount += change
    const whole = this.#whole
    if (whole === undefined) return
    whole.add(change)
    if (this.amount > 0) whole.#sift(this, this.#at)
    else whole.#remove(this)
  }

  #remove(part: UsageTree): void {
    this.#parts?.delete(part.#name)
    const last = this.#heap.pop() as UsageTree
    if (last !== part) this.#sift(last, part.#at)
  }

  /** Puts a part into the heap at this index, and moves it up or down to where it belongs. */
  #sift(part: UsageTree, at: number): void {
    const heap = this.#heap
    const parent = at > 0 ? heap[(at - 1) >> 1] : undefined
    const left = heap[2 * at + 1]
    const right = heap[2 * at + 2]
    const child = left && right && right.amount > left.amount ? right : left
    let placed = part
    if (parent && parent.amount < part.amount) placed = parent
    else if (child && child.amount > part.amount) placed = child
    const vacated = placed.#at
    heap[at] = placed
    placed.#at = at
    if (placed !== part) this.#sift(part, vacated)
  }
}
