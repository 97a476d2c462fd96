package hub

import (
	"context"
	"errors"
	"path/filepath"
	"slices"

	"github.com/gofsdp/gofsdp/internal/storage/hfcache"
)

// TemplateFiles are the files that hold a model's chat template and its special tokens.
var TemplateFiles = []string{"special_tokens_map.json", "chat_template.json", "tokenizer_config.json", "chat_template.jinja"}

// FetchTemplate downloads only the TemplateFiles of the Hub model name, and returns
// their directory. It uses no network if the cache has them. log may be nil.
func FetchTemplate(ctx context.Context, name string, log func(string, ...any)) (dir string, err error) {
	repo, err := hfcache.Locate(name)
	if err == nil {
		dir, err = fetchTemplate(ctx, repo, log)
	}
	return dir, userError(ctx, name, err)
}

func fetchTemplate(ctx context.Context, repo hfcache.Repo, log func(string, ...any)) (string, error) {
	cached, cacheErr := repo.Commit()
	has := func(name string) bool { return hfcache.Exists(filepath.Join(repo.Snapshot(cached), name)) }
	unknown := func(name string) bool { return !has(name) && !hfcache.Exists(absentMarker(repo, cached, name)) }
	if cacheErr == nil && (!slices.ContainsFunc(TemplateFiles, unknown) || complete(repo, cached, false)) {
		return repo.Snapshot(cached), nil
	}
	d := downloader{client: newClient("model", repo.ID, log), repo: repo, commit: cached}
	d.client.hasFallback = cacheErr == nil && slices.ContainsFunc(TemplateFiles, has)
	var err error
	if cacheErr != nil {
		d.commit, err = d.client.commit(ctx, repo.Revision)
	}
	var files map[string]remoteFile
	if err == nil {
		files, err = d.client.list(ctx, d.commit, false)
	}
	switch {
	case unavailable(err) && d.client.hasFallback:
		return repo.Snapshot(cached), nil
	case unavailable(err):
		return "", notCached(repo, repo.Revision, err)
	case err != nil:
		return "", err
	}
	d.client.hasFallback = false
	var wanted []remoteFile
	for _, name := range TemplateFiles {
		if f, ok := files[name]; ok {
			wanted = append(wanted, f)
		} else if err := writeFile(absentMarker(repo, d.commit, name), ""); err != nil {
			return "", err
		}
	}
	if len(wanted) == 0 {
		return "", errors.New("the repository has neither chat_template.jinja nor tokenizer_config.json; name an instruct model")
	}
	if err = d.fetchAll(ctx, "the chat template", wanted); err == nil && cacheErr != nil {
		err = writeFile(repo.Ref(), d.commit)
	}
	return repo.Snapshot(d.commit), err
}
