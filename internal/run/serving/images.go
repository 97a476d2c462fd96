package serving

import (
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/visionfamily"
)

func (m Model) modelType() string { return strings.TrimSuffix(m.Family, "_text") }

// imageLimitFlag gives vLLM the pixel limits of training, under the keys that the base's processor file has.
func (m Model) imageLimitFlag() string {
	limits := `{"size": {"shortest_edge": %d, "longest_edge": %d}}`
	if m.modelType() == visionfamily.Qwen2VL || m.modelType() == visionfamily.Qwen25VL {
		limits = `{"min_pixels": %d, "max_pixels": %d}`
	}
	return "--mm-processor-kwargs '" + fmt.Sprintf(limits, m.MinPixels, m.MaxPixels) + "'"
}

// resizeCode follows pixels.Processor: its Grid, its orientation, its background and its filter.
const resizeCode = `import math
from PIL import Image, ImageOps

def resize_as_trained(path, side=%d, min_pixels=%d, max_pixels=%d):
    image = ImageOps.exif_transpose(Image.open(path)).convert("RGBA")
    image = Image.alpha_composite(Image.new("RGBA", image.size, "white"), image).convert("RGB")
    area = image.width * image.height
    size = [side * round(n / side) for n in image.size]
    if math.prod(size) > max_pixels:
        size = [side * max(math.floor(n / math.sqrt(area / max_pixels) / side), 1) for n in image.size]
    elif math.prod(size) < min_pixels:
        size = [side * math.ceil(n * math.sqrt(min_pixels / area) / side) for n in image.size]
    return image.resize(size, Image.BICUBIC)`

func (m Model) writeResizing(p *page) {
	p.paragraph("llama-server resizes images with another filter than training did, and pads them, which can change answers.\n" +
		"To avoid that, send the result of this function as a PNG file:")
	p.code("python", fmt.Sprintf(resizeCode, m.TokenSide, m.MinPixels, m.MaxPixels))
}

func (m Model) writeBoxNote(p *page) {
	if m.ImageTokens > 0 && visionfamily.Of(m.modelType()).PixelBoxes {
		p.paragraph("Boxes and points are pixels of the resized image, which has %d to %d pixels and sides that are multiples of %d.",
			m.MinPixels, m.MaxPixels, m.TokenSide)
	}
}
