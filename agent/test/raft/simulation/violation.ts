/** An invariant was violated. The run ends here. */
export class Violation extends Error {
  override readonly name = 'Violation'
}

/** @throws Violation unless `holds` */
export function must(holds: boolean, invariant: string): asserts holds {
  if (!holds) throw new Violation(invariant)
}
