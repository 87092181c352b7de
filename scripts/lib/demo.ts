/** Starts and resets the cluster of `run` and `cluster`, so that no failed command is in the way of the next one. */

import { existsSync, rmSync } from 'node:fs'
import { writeAgentConfig } from './agent-server.ts'
import { DEFAULT_SHAPE, type Place, placeOf, savedPlace, savePlace, shapeFile } from './layout.ts'
import { type Up, up } from './operations.ts'

/** Like `up`, but options with which the cluster does not start are not saved. */
export async function startDemo(place: Place, signal: AbortSignal): Promise<Up> {
  const before = savedPlace(place.directory)
  const isNew = before === null && !place.nodes.some(node => existsSync(node.directory))
  try {
    return await up(place, { signal })
  } catch (error) {
    const after = savedPlace(place.directory)
    if (JSON.stringify(after?.shape) === JSON.stringify(before?.shape)) throw error
    if (before !== null) {
      savePlace(before)
      for (const node of before.nodes) writeAgentConfig(before, node)
    } else if (isNew) {
      for (const node of place.nodes) rmSync(node.directory, { recursive: true, force: true })
    }
    if (before === null) rmSync(shapeFile(place.directory))
    throw error
  }
}

/** The cluster in a directory, also if its saved options are damaged; null if there is none. */
export function placeToReset(directory: string): Place | null {
  try {
    return savedPlace(directory)
  } catch {
    const place = placeOf(directory, DEFAULT_SHAPE)
    savePlace(place)
    return place
  }
}
