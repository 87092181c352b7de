import { readFileSync } from 'node:fs'
import t from 'tap'
import { RELEASES, THIS_RELEASE } from '../../src/lib/pure/releases.ts'

const read = (file: string) => readFileSync(new URL(`../../../${file}`, import.meta.url), 'utf8')

t.test(
  'the table of releases, the changelog and the Docker files name the version of the package',
  async t => {
    const { version } = JSON.parse(read('package.json'))
    t.equal(RELEASES[THIS_RELEASE].version, version)
    t.equal(/^## (.*)$/m.exec(read('CHANGELOG.md'))?.[1], version)
    for (const file of ['docker/Dockerfile', 'docker/check', 'docker/compose.yaml']) {
      const tags = [...read(file).matchAll(/raft-nginx:(\d\S*)/g)].map(([, tag]) => tag)
      t.ok(tags.length > 0)
      t.ok(
        tags.every(tag => tag === version),
        file,
      )
    }
  },
)
