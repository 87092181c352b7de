/** Stored data in formats that no code writes any more. These bytes never change. */
import { inflateSync } from 'node:zlib'

const unpacked = (base64: string): Buffer => inflateSync(Buffer.from(base64, 'base64'))

/**
 * A batch of format 1, at the start of the year 2100. It calls `text` 22 times, with the keys `short` and `long`, 18 keys with
 * results of 2 MB, and the first two again. Its hash is that of 22 runs.
 */
export const BATCH_THAT_FORGETS_KEYS = unpacked(`
eNpjZGA4IJd2s9dJgAETKDAwMITMzZ/r63k7+rvI3OOu6lmGNroH6/nPbGo6WVTqcW/F8g38DAwMC1NKUitKFqblpOall2QwshZn
5BeVKDAQBoIYmiWZIlhy8vPSidEtjKFbikGupYEp24Ai3YYU6TaiSLcxRbpNKNJtSpFuM4p0m1Ok24Ii3ZYU6GbONjSgTLshZdqN
KNNuTJl2E8q0m1Km3Ywy7USluQEs3gCzkc43`)

/** Two batches of format 1. In each, `put` writes `name` into `Object.prototype`. The second result shows the first write. */
export const BATCHES_THAT_WRITE_BUILT_INS = [
  'eNpjZACDD/YCDJhAgYGBgWPJF6b2hgbPeU6dTgx+urt/ms7917n1asrjRT2rbv85sFmLgYFhYXJBacnilMy8kvy0/KSs1OSSpMyUzPj4gqL8kvz4+NS0zNSclJS8xNxUBgBkTyTU',
  'eNpjZACDD/YCDJhAgYGBoaYpX7w98sGWtzFLj2f17S7um50TZBdQ8tIwZxc7jz9frBYDA8PC5ILSksUpmXkl+Wn5SVmpySVJmSmZ8fEFRfkl+fHxqWmZqTkpKXmJuakMAPOTIgU=',
].map(unpacked)

/**
 * A database without `_raft_migration_details`, `_raft_long_results` and `_raft_result_pages`. Its migration is
 * `CREATE TABLE dbstat (n)`, and the key `old` has a result of 100,000 characters.
 */
export const DATABASE_WITHOUT_QUEUES = unpacked(`
eNrt3d1uG2UCBuBxfxLXaZpCAW8XdvmoVLVRUkjSFqfqwZKSobJIHXBcoEgomsaTYpEfsCctSw9Quto9Wm6AS+GYa1hxJ5yubKfU
NhbikA7PoyiZb2Y8881rK8mbsZSND9daWRq299u7SRauRmejQiF6J4So70L0TDGKohMD40L0O03PPI6mSo1o5l9nHs68M109M3f6
xvTZqf9NfVr6d6kRAQDwnHtraqJ8/nzhZpbc30mb9ztZkvU/l96txyuNODRWbq3Fob8uXN6bPayXJl+dmys+uZe1Ww8epO3NdrKd
bSbN5mbW2n063Esf9YdPj1Kv3r4d18PIzqFa22jEK6th/b3uYlxvhPVaGDlEuBXfrtZK4eke1Vpj/Wif3vZO+Ghl7W68ES7vpY/e
bDXnQ/frXrKb9pd2kr2jpeZBOh8Weh/dYdJ+0Jm9WYprq9+cmnx5bq54+NbDVvpo5PTjL+ijavzxrya6shE24rX43UbozaI3g/7Z
e2funi+8V1+/MzT7pDhRvnKx8G1rr5l+Pbhhs3mQDo5PHZ26WluNPwmjez4L7iiUy7+cefawMTFZvnix8OSL3tM89NCB5cmhp3z4
YKUQWs3QiD9phA/q1Tsr9Xvh/fhe/yL7q2vrjVC7u7bWv+TRdd0ZVmuNuPsieLY2ybJ098usM2bTdtLaSZvjHtNNsXv02crkRPn9
i4Wol1znq51Wlm4mB9l+P8mhq1wcHBUPN09MliuVwpPPBvJ42Oq0sv32ZjvtHOxknbErT45JaGSXXlSdnf3sl6kP5fVF+s/haMLd
WvXDu/F8aKdfHaSdLNxaW781cLndKY9JYWu/2c94PjxMdg7S4YfNVk9OlD+r/HY0oxe8OHb1xOHtY5PlS5cKT+4MhDUU0tHg+Jhw
/lCh3Dg+Ub5z6bdDGQnjaHjiqFJHjwuT5StXCoezA1nsth60k6y1v9cZHR8bk8izreHy3sHu/d43wTGZfJ50Ph8OZXa6W+Rnfohm
fvBzCwAAAP54VgsnosPpxWRhOUkWrjUrS9tLi8nW8rWFdGHr2vXF7a3m9vUbWwv30+XK0vXlt5eSpaRZqTSXtxfTpa10q3L17aWr
2zd6/b/4U1T8SaIAwPPtP9/943D1VHRuvhj99/v6/k5zdIcLXwPAn1IURVOl3v3/n6OZn/3OAAAAADlTPH7uWPeP4j927/9HZwUC
AAAAeVbS/wEAACD33P8HAACA/HP/HwAAAPR/AAAA4Pnn/f8AAADwp3Daf0IEAACAfOu+BUAKAAAAkPv+f0YKAAAAkPv+PyMFAAAA
yH3/PysFAAAAyH3/f0EKAAAAkPv+/6IUAAAAIPf9/5wUAAAAIPf9/yUpAAAAQO77/8tSAAAAgNz3/1ekAAAAALnv/2UpAAAAQO77
/1+kAAAAALnv/+elAAAAALnv/3+VAgAAAOS+/78qBQAAAMh9/39NCgAAAJD7/v83KQAAAEDu+//fpQAAAAC57/+vSwEAAABy3/+D
FAAAACD3/f8NKQAAAEDu+/8FKQAAAEDu+38kBQAAAMizC6X/A9t4LYc=`)
