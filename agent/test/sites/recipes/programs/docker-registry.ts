/** Skopeo pushes and pulls an image with a layer of 1 GiB. */
import { createHash } from 'node:crypto'
import type { Test } from 'tap'
import { freePort } from '../../../../../njs/test/gateway/mock-cluster.ts'
import type { Deployment } from '../deployment.ts'

const SKOPEO = 'skopeo --insecure-policy'
const CREDENTIALS = 'ann:a-long-password'

export async function testDockerRegistry(t: Test, app: Deployment): Promise<void> {
  const port = await freePort()
  const storage = { filesystem: { rootdirectory: app.path('data') } }
  const config = {
    version: '0.1',
    log: { level: 'error' },
    storage,
    http: { addr: `127.0.0.1:${port}` },
  }
  app.write('config.yml', JSON.stringify(config))
  await app.serve(port, 'exec docker-registry serve config.yml')
  const hash = await app.run(`openssl passwd -apr1 ${CREDENTIALS.split(':')[1]}`)
  const edits = [
    [':5000', `:${port}`],
    [/\$apr1\$[^"]+/, hash.trim()],
  ] as const
  await app.apply(edits)

  const image = `docker://${app.host}/shop/app:1`
  const push = (folder: string) =>
    app.run(`${SKOPEO} copy --preserve-digests --dest-creds ${CREDENTIALS} dir:${folder} ${image}`)
  const digest = await createImage(app, 'large', 2 ** 30)
  t.equal(await app.spoolsDuring(() => push('large')), false, 'the push is not spooled')
  await app.run('rm -r large')
  const pull = `${SKOPEO} copy --src-creds ${CREDENTIALS} ${image} dir:pulled`
  t.equal(await app.spoolsDuring(() => app.run(pull)), false, 'nor is the pull')
  t.equal((await app.run(`sha256sum <pulled/${digest}; rm -r pulled`)).slice(0, 64), digest)

  await t.rejects(app.run(`${SKOPEO} inspect --no-creds ${image}`), /authentication required/)
  const { status, headers } = await app.fetch('/v2/')
  t.strictSame([status, headers['docker-distribution-api-version']], [401, 'registry/2.0'])
  const old = await app.fetch('/v2/', `-u ${CREDENTIALS} -A 'docker/1.5.0 go/go1.4.1'`)
  t.equal(old.status, 403, 'an old Docker')

  await app.apply([...edits, ['bufferRequests: false', 'bufferRequests: true']])
  await createImage(app, 'small', 2 ** 24)
  t.equal(await app.spoolsDuring(() => push('small')), true, 'with buffering, a push is spooled')
}

/** In the format `dir:` of Skopeo, with one layer that cannot be compressed. @returns the layer's SHA-256 */
async function createImage(app: Deployment, folder: string, size: number): Promise<string> {
  const printed = await app.run(`mkdir ${folder}
    head -c ${size} /dev/zero | openssl enc -aes-128-ctr -pbkdf2 -pass pass:layer | head -c -16 | tee ${folder}/layer | sha256sum`)
  const layer = printed.slice(0, 64)
  await app.run(`mv ${folder}/layer ${folder}/${layer}`)
  const rootfs = { type: 'layers', diff_ids: [`sha256:${layer}`] }
  const config = JSON.stringify({ architecture: 'amd64', os: 'linux', rootfs })
  const configDigest = createHash('sha256').update(config).digest('hex')
  const type = 'application/vnd.oci.image'
  const manifest = {
    schemaVersion: 2,
    mediaType: `${type}.manifest.v1+json`,
    config: {
      mediaType: `${type}.config.v1+json`,
      digest: `sha256:${configDigest}`,
      size: config.length,
    },
    layers: [{ mediaType: `${type}.layer.v1.tar`, digest: `sha256:${layer}`, size }],
  }
  app.write(`${folder}/${configDigest}`, config)
  app.write(`${folder}/manifest.json`, JSON.stringify(manifest))
  app.write(`${folder}/version`, 'Directory Transport Version: 1.1\n')
  return layer
}
