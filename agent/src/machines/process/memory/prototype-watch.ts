/**
 * With the id `__proto__`, `users[id] = { name }` adds no entry, but replaces the prototype of `users`. No snapshot can store that.
 * Libraries assign to `__proto__` on purpose, so such assignments are only counted here.
 */

let assignments = 0

/** How often data has become a prototype. */
export function prototypeAssignments(): number {
  return assignments
}

/** Call it once, before any code of the user. */
export function watchPrototypes(): void {
  const assign = Object.getOwnPropertyDescriptor(Object.prototype, '__proto__')?.set
  // Node.js has an option that removes it.
  if (assign === undefined) return
  Object.defineProperty(Object.prototype, '__proto__', {
    set(value: unknown) {
      assign.call(this, value)
      if (typeof value !== 'object' || value === null) return
      const isOfClass = value.constructor?.prototype === value
      if (!isOfClass) assignments++
    },
  })
}
