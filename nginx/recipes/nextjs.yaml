# Next.js with "next start". Streamed pages pass as they come.
# Not run.
sites:
  nextjs.example:
    to: [127.0.0.1:3000]
