/** `dev` with a file, from a copy of the files of the npm package. package/npm.process.ts does the same after `npm install`. */

import t from 'tap'
import { tryDev } from './dev-journey.ts'
import { copyOfPackage, Project } from './project.ts'

const timeout = 600_000
t.setTimeout(timeout)

t.test('each save deploys, and the data stay', { timeout }, t =>
  tryDev(t, new Project(t, copyOfPackage(t))),
)
