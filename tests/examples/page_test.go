package examples

import (
	"maps"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const (
	root   = "../.."
	sample = "examples/orders"
)

// The languages variable lists the sample application's directories, one per language. The tutorial uses the same names as the titles of
// its collapsible sections.
var languages = []string{"go", "typescript", "python"}

// A block is a code block of the tutorial.
type block struct {
	// syntax is "sh" for commands and "text" for their output.
	syntax string
	// file is the name of the file that the reader creates from the block, if any.
	file string
	text string
}

// tutorialBlocks returns the tutorial's code blocks for one programming language, in order.
func tutorialBlocks(t *testing.T, language string) []block {
	t.Helper()
	page := readFile(t, root, "docs/start/tutorial.md")
	page = regexp.MustCompile(`(?s)<details>.*?</details>`).ReplaceAllStringFunc(page, func(section string) string {
		if strings.Contains(strings.ToLower(section), "<summary>"+language+"</summary>") {
			return section
		}
		return ""
	})
	var blocks []block
	for _, found := range regexp.MustCompile("(?ms)^```(\\w*)(?: file=(\\S+))?\n(.*?)^```$").FindAllStringSubmatch(page, -1) {
		blocks = append(blocks, block{syntax: found[1], file: found[2], text: found[3]})
	}
	return blocks
}

// sampleCommands returns the commands from the table in the sample's README.
func sampleCommands(t *testing.T, language string) (install, start, test string) {
	t.Helper()
	row := regexp.MustCompile("(?m)^\\| `" + language + "` \\| `(.*)` \\| `(.*)` \\| `(.*)` \\|$").FindStringSubmatch(readFile(t, root, sample, "README.md"))
	require.NotNil(t, row, "the sample's README has no commands for %s", language)
	return row[1], row[2], row[3]
}

func readFile(t *testing.T, path ...string) string {
	t.Helper()
	data, err := os.ReadFile(filepath.Join(path...))
	require.NoError(t, err)
	return string(data)
}

func TestTutorialCodeMatchesTheSampleApplication(t *testing.T) {
	t.Parallel()
	for language, extension := range map[string]string{"go": ".go", "typescript": ".ts", "python": ".py"} {
		t.Run(language, func(t *testing.T) {
			t.Parallel()
			shown := make(map[string]string)
			for _, b := range tutorialBlocks(t, language) {
				if filepath.Ext(b.file) == extension {
					shown[b.file] = b.text // a later version replaces an earlier one
				}
			}
			paths, err := filepath.Glob(filepath.Join(root, sample, language, "*"+extension))
			require.NoError(t, err)
			require.NotEmpty(t, paths)
			for _, path := range paths {
				name := filepath.Base(path)
				require.Equal(t, readFile(t, path), shown[name], "copy %s into docs/start/tutorial.md", name)
				delete(shown, name)
			}
			require.Empty(t, slices.Collect(maps.Keys(shown)), "the sample lacks these files of the tutorial")
		})
	}
}
