# ---- Releases

.PHONY: release
release: need-go need-cc ## Build this platform's release archive and its checksum in dist/
	tools/release/build.sh dist

.PHONY: release-check
release-check: need-go need-cc ## Check that the release of HEAD is reproducible and trains without Go; FULL=1 compiles it again
	tools/release/check.sh

.PHONY: release-draft
release-draft: ## Upload the archives in dist/ as a draft GitHub release of HEAD's tag (gh, network)
	tools/release/draft.sh
