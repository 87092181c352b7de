/** The objects of a difference. */
import type { JSX } from 'preact'
import { objectLines } from '../../src/fleet/model/history/object-lines.ts'
import type { Difference } from '../../src/shared/model/history/api-types.ts'
import { countsText } from '../../src/shared/model/history/words.ts'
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
