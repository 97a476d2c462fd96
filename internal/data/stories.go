package data

import (
	"fmt"
	"math/rand/v2"
	"os"
	"path/filepath"
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/atomicfile"
)

// Stories stands in Settings.Path for about 1 MB of generated short stories: text for a
// first run that needs no files, no network and no Go installation.
const Stories = "builtin:stories"

// storyWords are the choices for each variable of storyLines. A story keeps its choices,
// so a model can only predict its later lines by attending to the earlier ones.
var storyWords = map[string]string{
	"hero":   "fox otter badger rabbit squirrel hedgehog beaver turtle goat mouse donkey frog",
	"friend": "owl heron sparrow crow robin goose swan magpie duck falcon",
	"trait":  "curious sleepy brave clever quiet cheerful hungry patient",
	"color":  "red blue green yellow silver golden purple white",
	"thing":  "lantern basket kettle ribbon compass whistle blanket ladder mirror bell",
	"place":  "river forest meadow orchard harbor mountain village garden bridge mill",
	"time":   "morning evening afternoon night winter summer",
	"food":   "apples berries walnuts pancakes carrots mushrooms",
}

// storyLines are the alternatives for each line of a story.
var storyLines = [][]string{
	{"Once upon a time, a $trait $hero lived near the $place.", "There was a $trait $hero who had never left the $place."},
	{"One $time the $hero found a $color $thing.", "Late one $time a $color $thing appeared at the door.", "While looking for $food, the $hero tripped over a $color $thing."},
	{`"Whose $thing is this?" the $hero asked the $friend.`, "The $hero carried the $thing across the $place to the $friend."},
	{`"That is my $thing," said the $friend. "I lost it last $time."`, `"I have always wanted a $color $thing," said the $friend.`},
	{"So the $hero gave the $thing to the $friend, and they shared some $food.", "The $hero traded it for a bag of $food and walked home to the $place."},
}

// writeStories returns a directory in the cache that holds the stories, writing any file
// that is missing or damaged. The text is the same on every machine.
func writeStories(cacheDir string) (string, error) {
	const files, storiesPerFile = 50, 80
	c, err := newCache(cacheDir, nil)
	if err != nil {
		return "", err
	}
	dir := filepath.Join(c.dir, "stories")
	err = os.MkdirAll(dir, 0o755)
	random := rand.New(rand.NewPCG(1, 2))
	for i := 0; i < files && err == nil; i++ {
		var content []byte
		for range storiesPerFile {
			content = appendStory(content, random)
		}
		path := filepath.Join(dir, fmt.Sprintf("%02d.txt", i))
		err = atomicfile.EnsureContent(path, content, 0o644)
	}
	if err != nil {
		return "", fmt.Errorf("data.cache_dir: cannot write %s: %w", Stories, err)
	}
	return dir, nil
}

func appendStory(content []byte, random *rand.Rand) []byte {
	pick := func(choices []string) string { return choices[random.IntN(len(choices))] }
	chosen := map[string]string{}
	for _, alternatives := range storyLines {
		content = fmt.Appendln(content, os.Expand(pick(alternatives), func(name string) string {
			if chosen[name] == "" {
				chosen[name] = pick(strings.Fields(storyWords[name]))
			}
			return chosen[name]
		}))
	}
	return append(content, '\n')
}
