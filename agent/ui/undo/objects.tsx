/** The objects of a difference. */
import type { JSX } from 'preact'
import { objectLines } from '../../src/sites/model/change-text/object-lines.ts'
import { countsText } from '../../src/types/change-words.ts'
import type { Difference } from '../../src/types/changes.ts'
import { DifferenceLines } from '../parts/difference.tsx'

export function Objects({
  objects,
  counts,
  total,
}: Pick<Difference, 'objects' | 'counts' | 'total'>): JSX.Element {
  if (total === 0) return <p class="muted">Nothing differs.</p>
  return (
    <div class="field">
      {total > 1 && <p>{countsText(counts)}</p>}
      <DifferenceLines lines={objects.flatMap(objectLines)} />
    </div>
  )
}
