/** The jobs of os/job-thread.ts. */
import { serveJobs } from '../shared/os/job-thread.ts'

serveJobs({
  readPem: async () => (await import('../fleet/features/certificates/import/import.ts')).readPem,
  siteText: async () => (await import('../fleet/features/sites/site-text.ts')).siteText,
  async exportText() {
    const { exportText } = await import('../fleet/features/apply/export.ts')
    const { RULE_KINDS } = await import('./rule-kinds.ts')
    return exportText.bind(null, RULE_KINDS)
  },
})
