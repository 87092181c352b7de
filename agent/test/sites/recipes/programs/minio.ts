/** Requests with signatures, by MinIO's own client and by Amazon's library. A changed path or header would fail them. */
import type { Test } from 'tap'
import { freePort } from '../../../../../njs/test/gateway/mock-cluster.ts'
import type { Deployment } from '../deployment.ts'

const USER = 'ann'
const SECRET = 'a-long-secret'

const BOTO = `
import json, sys, urllib.request
import boto3, botocore.config

s3 = boto3.client("s3", endpoint_url=sys.argv[1], aws_access_key_id="${USER}", aws_secret_access_key="${SECRET}",
    region_name="us-east-1", config=botocore.config.Config(signature_version="s3v4"))
text = b"compressible " * 1000
key = "a folder/Köln+1%2F=&?.txt"
put = s3.put_object(Bucket="files", Key=key, Body=text, ContentType="text/plain", Metadata=json.loads(sys.argv[2]))
head = s3.head_object(Bucket="files", Key=key)
link = s3.generate_presigned_url("get_object", {"Bucket": "files", "Key": key})
linked = urllib.request.urlopen(urllib.request.Request(link, headers={"Accept-Encoding": "gzip"}))
print(json.dumps({
    "listed": [each["Key"] for each in s3.list_objects_v2(Bucket="files", Prefix="a folder/")["Contents"]],
    "metadata": {name.lower(): value for name, value in head["Metadata"].items()},
    "length": head["ContentLength"],
    "range": s3.get_object(Bucket="files", Key=key, Range="bytes=3-7", IfMatch=put["ETag"])["Body"].read().decode(),
    "linkIsSame": linked.read() == text and linked.headers["ETag"] == put["ETag"],
}))
`

export async function testMinio(t: Test, app: Deployment): Promise<void> {
  const port = await freePort()
  const consolePort = await freePort()
  await app.serve(
    consolePort,
    `MINIO_ROOT_USER=${USER} MINIO_ROOT_PASSWORD=${SECRET} MINIO_UPDATE=off MINIO_CI_CD=on \\
      exec minio server data --address 127.0.0.1:${port} --console-address 127.0.0.1:${consolePort}`,
  )
  await app.apply([
    [':9000', `:${port}`],
    [':9001', `:${consolePort}`],
  ])

  await app.run(`mc alias set site ${app.url} ${USER} ${SECRET} --api S3v4
    mc ready site
    mc mb site/files
    head -c 150M /dev/urandom >large`)
  const copies = `mc cp large site/files/parts
    mc cp --disable-multipart large site/files/whole
    for name in parts whole; do mc cat site/files/$name | cmp - large; done`
  t.equal(await app.spoolsDuring(() => app.run(copies)), false, '150 MB, in parts and as a whole')
  await t.rejects(
    app.run(`MC_HOST_wrong=https://${USER}:wrong-secret@${app.host} mc ls wrong/files`),
    /signature/,
  )

  app.write('client.py', BOTO)
  const metadata = { 'with-dash': '1', with_underscore: '2' }
  const seen = await app.run(`python3 client.py ${app.url} '${JSON.stringify(metadata)}'`)
  t.strictSame(JSON.parse(seen), {
    listed: ['a folder/Köln+1%2F=&?.txt'],
    metadata,
    length: 13_000,
    range: 'press',
    linkIsSame: true,
  })

  const login = await app.gateway.visit('https://console.minio.example/api/v1/login', {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify({ accessKey: USER, secretKey: SECRET }),
  })
  t.match(login, { status: 204, headers: { 'set-cookie': [/^token=/] } }, 'login at the console')
}
