package data

import (
	"cmp"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"

	"github.com/tidwall/gjson"

	"github.com/gofsdp/gofsdp/internal/base/text"
	"github.com/gofsdp/gofsdp/internal/data/chat"
	"github.com/gofsdp/gofsdp/internal/data/imageref"
	"github.com/gofsdp/gofsdp/internal/data/pixels"
	"github.com/gofsdp/gofsdp/internal/data/rowdecode"
	"github.com/gofsdp/gofsdp/internal/data/rows"
)

// ImageSettings say how the images of rows are found and sized.
type ImageSettings struct {
	MaxTokens   int    `yaml:"max_tokens" default:"1024" min:"1" help:"Tokens per image; a larger image is scaled down. The model's own limit applies if it is lower."`
	MinTokens   int    `yaml:"min_tokens" json:",omitempty" default:"0" min:"0" help:"A smaller image is enlarged to at least this many tokens; 0 keeps the model's minimum. The export keeps it."`
	Column      string `yaml:"column" help:"Column or dotted path with each row's image or list of images; or several, separated by commas. Without <image> tags or image parts, they go before the first user message. Rows without it use the column images or image, and only if a tag or part refers to it."`
	Root        string `yaml:"root" input:"images" resume:"content" help:"Directory that relative image paths start at, and that no path may leave; empty uses the folder of each data file, and its folders images and videos. For rows in a folder such as test, or in test.csv beside it, train/images stands for test/images."`
	LinkTarget  string `yaml:"link_target" resume:"content" help:"A directory outside the root that symbolic links below the root may lead into, such as one on another disk."`
	StripPrefix string `yaml:"strip_prefix" resume:"free" help:"A directory to remove from the start of image paths, such as that of another machine. The rest starts at the root."`
	Coordinates string `yaml:"coordinates" help:"Unit of the rows' boxes and points, which are then converted to the model's: pixels of the upright original, thousandths, percent or fractions. Empty converts nothing."`

	// ModelDir and Vocab are no keys of a configuration; see Settings.ForImages.
	ModelDir string `yaml:"-" json:"-"`
	Vocab    int    `yaml:"-" json:"-"`
	// Observed, which is no key either, says that episodes will add images to those of the rows.
	Observed bool `yaml:"-" json:"-"`
}

// defaultImageTokens applies if ImageSettings.MaxTokens is 0.
const defaultImageTokens = 1024

// ForImages returns a copy of s that reads images for the model in dir, whose vocabulary has that
// size. Otherwise, a row with an image is a bad row.
func (s Settings) ForImages(dir string, vocab int) Settings {
	s.Images.ModelDir, s.Images.Vocab = dir, vocab
	return s
}

// rowImage is an image as one row names it.
type rowImage struct {
	*imageFile
	name    string // for errors
	encoded string // the data URL, if the row has the image as text
}

// columnImages returns the images in a column of the current row, or in several that are separated by commas.
func (p *pass) columnImages(column string) (sources []imageref.Source, err error) {
	if column == "" {
		return nil, nil
	}
	if first, rest, isList := strings.Cut(column, ","); isList && !p.Cells.Get(column).Exists() {
		sources, err = p.columnImages(first)
		others, otherErr := p.columnImages(rest)
		return append(sources, others...), cmp.Or(err, otherErr)
	}
	top, value := p.CellAt(column)
	binaries := p.input.Binaries(top.Name)
	return imageref.InCell(column, top.Value, value, binaries)
}

// readImages finds the images and videos of a decoded example, and opens them.
func (p *pass) readImages(d *document) error {
	if d.Tokens != nil {
		return p.readTokenImages(d)
	}
	mixed := p.findMixedColumn(d)
	if err := p.placeRowVideos(d, mixed); err != nil {
		return err
	}
	if d.GeneratedChat && strings.Contains(d.Prompt, chat.ImagePad) {
		return p.readGeneratedImages(d)
	}
	p.readHTMLImages(d.file, &d.Document)
	p.readHTMLImages(d.file, d.Rejected)
	p.readInlineImages(d.file, &d.Document)
	p.readInlineImages(d.file, d.Rejected)
	if p.images != nil && d.Contains(chat.ImagePad) {
		p.Correct("rows with a literal image token are bad rows")
		return fmt.Errorf(`the text has the token %s, which only the chat template may add; write %s, and give the image in the column "images"`, chat.ImagePad, chat.ImageTag)
	}
	hasParts := d.Chat.Images() > 0 || d.Rejected != nil && d.Rejected.Chat.Images() > 0
	named := p.settings.Images.Column != ""
	if named {
		_, value := p.CellAt(p.settings.Images.Column)
		named = value.Exists()
	}
	p.sawImageColumn = p.sawImageColumn || named
	column := ""
	if mixed.image != "" || mixed.video != "" {
		column = mixed.image
	} else if named || d.Chat.Stills() > 0 || d.Rejected != nil && d.Rejected.Chat.Stills() > 0 || d.Contains(chat.ImageTag) {
		column = p.ImageColumn()
	} else if !hasParts {
		return nil
	}
	if p.images == nil && p.onImage == nil {
		return p.refuseImages(hasParts, column)
	}
	listed, err := p.columnImages(column)
	if err != nil {
		return err
	}
	for i, s := range listed {
		listed[i] = p.imageRoot(d.file).WithExtension(s)
	}
	if column == "" && d.Contains(chat.ImageTag) {
		d.Chat.Ignored = append(d.Chat.Ignored, `the tag <image>, which stays text because the row has no column "images" and none that data.images.column names`)
	}
	if (hasParts || len(listed) > 0) && !chat.IsEmpty(p.Cells.Get("objects")) && (d.Contains("<bbox>") || d.Contains("<ref-object>")) {
		return errors.New(`ms-swift's <bbox> and <ref-object> are not filled in from column "objects"; write the names and coordinates in the text`)
	}
	d.imageColumn = column
	if err := p.attachImages(d, column, listed); err != nil || d.Rejected == nil {
		return err
	}
	rejected := d.rejectedSide()
	err = p.attachImages(&rejected, column, listed)
	d.rejectedImages = rejected.images
	return err
}

// attachImages gives the images of a column to an example, or to one side of a pair.
func (p *pass) attachImages(d *document, column string, listed []imageref.Source) error {
	switch {
	case d.Size() == 0 && d.Chat.Messages == nil: // the pair is dropped
	case d.Kind == rowdecode.Conversation:
		return p.placeImages(d, column, listed)
	case p.onImage != nil: // without a chat template, some layouts give no chat
		for _, s := range listed {
			root := p.imageRoot(d.file)
			p.onImage(root, root.Strip(s))
		}
	case len(listed) > 0:
		return errors.New("the row has an image, which needs a chat; set data.template.chat to true")
	}
	return nil
}

// refuseImages makes a row with an image bad.
func (p *pass) refuseImages(hasParts bool, column string) error {
	const reason = "an image, but this model or command reads only text"
	if _, value := p.CellAt(column); !hasParts && (column == "" || chat.IsEmpty(value)) {
		return nil
	}
	p.Correct(mediaCorrection)
	if hasParts {
		return errors.New("the content has " + reason)
	}
	return fmt.Errorf("column %.40q has %s", column, reason)
}

// placeImages puts the images of a column at a chat's tags and at its parts without a source. If it has no
// images at all, they go before the first user message. Each image is then named by its hash.
func (p *pass) placeImages(d *document, column string, listed []imageref.Source) error {
	messages, wanted := d.Chat.Messages, 0
	for i := range messages {
		m := &messages[i]
		if column != "" {
			m.Content = strings.ReplaceAll(m.Content, chat.ImageTag, chat.ImagePart(""))
		}
		for name, isImage := range messages[i].Parts() {
			if isImage && name == "" {
				wanted++
			}
		}
	}
	user := slices.IndexFunc(messages, func(m chat.Message) bool { return m.Role == chat.User })
	switch {
	case d.Chat.Images() == 0 && len(listed) == 0:
		return nil
	case d.Chat.Stills() == 0 && user >= 0:
		messages[user].Content = strings.Repeat(chat.ImagePart(""), len(listed)) + messages[user].Content
	case wanted > 0 && column == "":
		return fmt.Errorf("an image part has no path, and the row has no column %q; add it, or set data.images.column", cmp.Or(p.settings.Images.Column, "images"))
	case wanted != len(listed) && (wanted > 0 || d.Chat.Stills() == 0):
		return fmt.Errorf("the messages refer to %s, but column %.40q has %d; write one %s or image part for each", text.Count(wanted, "image"), column, len(listed), chat.ImageTag)
	}
	if p.onImage == nil {
		template, err := p.ChatTemplate()
		if err == nil {
			err = template.CheckImages(d.Chat)
		}
		if err != nil {
			return err
		}
	}
	for i, m := range messages {
		if m.Images() == 0 {
			continue
		}
		var content strings.Builder
		for part, isImage := range m.Parts() {
			if video, isVideo := chat.VideoNamed(part); isImage && isVideo {
				var err error
				if part, err = p.openVideo(d, video); err != nil {
					return err
				}
			} else if isImage {
				source := imageref.Source{Name: part}
				if part == "" {
					source, listed = listed[0], listed[1:]
				}
				id, err := p.openImage(d, source)
				if err != nil {
					return err
				}
				part = chat.ImagePart(id)
			}
			content.WriteString(part)
		}
		messages[i].Content = content.String()
	}
	p.Correct("images are read")
	return nil
}

func (x *decoder) imageRoot(f *file) imageref.Root {
	s, folder := x.settings.Images, filepath.Dir(f.path)
	if s.Root != "" {
		if folder = imageref.ForSplit(s.Root, folder); folder == s.Root { // test.csv may stand beside a folder test
			folder = imageref.ForSplit(s.Root, stemOf(f.path))
		}
	}
	return imageref.Root{Dir: cmp.Or(f.imageDir, folder), LinkTarget: s.LinkTarget, StripPrefix: s.StripPrefix, IsDefault: s.Root == ""}
}

// openImage adds an image to d, and returns a name that depends only on its content.
func (p *pass) openImage(d *document, s imageref.Source) (id string, err error) {
	root := p.imageRoot(d.file)
	s = root.Strip(s)
	if p.onImage != nil {
		p.onImage(root, s)
		return "", nil
	}
	if !root.IsDefault && d.file.imageDir == "" && root.Dir != p.settings.Images.Root {
		p.Correct("the rows in a held-out split's folder use the images in that folder")
	}
	image := rowImage{name: fmt.Sprint("image ", len(d.images)+1)}
	switch content := s.Binary; {
	case s.IsPath():
		if p.onImagePath != nil {
			p.onImagePath(imageReference{Root: root, Name: s.Name})
		}
		var path string
		image.name = fmt.Sprintf("image %.80q", s.Name)
		if path, err = root.Resolve(s.Name); err == nil {
			image.imageFile, err = p.images.openFile(path)
		}
	case content == nil:
		image.encoded = s.Name
		if content, err = pixels.DecodeDataURL(s.Name); err != nil {
			break
		}
		fallthrough
	default:
		image.imageFile, err = p.images.openEmbedded(content)
	}
	if err != nil {
		return "", fmt.Errorf("%s: %w", image.name, err)
	}
	d.images = append(d.images, image)
	return fmt.Sprintf("%x", image.Hash), nil
}

// dropEncodedImages writes rows.Binary, as for a table's bytes, in place of the images that q.Row has as
// text. It copies the other texts, which may be parts of that row, so that its memory can be freed.
func (q *Question) dropEncodedImages(images []rowImage) {
	encoded := map[string]bool{}
	for _, m := range images {
		if m.encoded != "" {
			encoded[m.encoded], encoded[strings.TrimPrefix(m.encoded, chat.Base64URL)] = true, true
		}
	}
	if len(encoded) == 0 {
		return
	}
	var row strings.Builder
	rest := q.Row
	var visit func(_, v gjson.Result) bool
	visit = func(_, v gjson.Result) bool {
		if v.Type == gjson.JSON {
			v.ForEach(visit)
		} else if encoded[v.Str] {
			var before string
			before, rest, _ = strings.Cut(rest, v.Raw)
			row.WriteString(before + `"` + rows.Binary + `"`)
		}
		return true
	}
	gjson.Parse(q.Row).ForEach(visit)
	q.Row = row.String() + rest
	for _, s := range []*string{&q.UserText, &q.Answer, &q.Reply, &q.ToolCalls, &q.Tools} {
		*s = strings.Clone(*s)
	}
}

// allImages returns the images of an example, or of both sides of a pair.
func (d *document) allImages() []rowImage {
	if d.Rejected == nil {
		return d.images
	}
	return slices.Concat(d.images, d.rejectedImages)
}

// checkMediaColumns rejects a data.images.column or data.videos.column that no row of the last pass had,
// and rows that it read without their videos.
func (c *corpus) checkMediaColumns() error {
	const missing = "data.images.column: no chat or prompt has the column %.40q; correct or remove the key"
	sawImages, sawVideos := c.sawImageColumn, c.sawVideoColumn
	for _, s := range c.sources {
		if name := s.config.Images.Column; name != "" && !s.decoder.sawImageColumn {
			return s.key.reword(fmt.Errorf(missing, name))
		}
		sawImages, sawVideos = sawImages || s.decoder.sawImageColumn, sawVideos || s.decoder.sawVideoColumn
	}
	if name := c.settings.Images.Column; name != "" && !sawImages && !c.split.holdsOutAll() {
		return fmt.Errorf(missing, name)
	}
	if name := c.settings.Videos.Column; name != "" && name != noVideoColumn && !sawVideos && !c.split.holdsOutAll() {
		return fmt.Errorf("data.videos.column: no chat or prompt has the column %.40q; correct or remove the key", name)
	}
	for _, r := range c.columnReports() {
		if err := r.checkUnreadVideos(); err != nil {
			return err
		}
	}
	return nil
}
