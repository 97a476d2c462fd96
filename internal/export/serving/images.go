package serving

import (
	"fmt"
	"strings"

	"github.com/gofsdp/gofsdp/internal/data/boxes"
	"github.com/gofsdp/gofsdp/model/visionfamily"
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

// conversionCode takes the extents of an image in the model's unit and in the rows'.
const conversionCode = `

def convert_back(x, y, path):
    model_width, model_height = %s
    width, height = %s
    return x * width / model_width, y * height / model_height`

// extentCode has the extent of the image at path, by unit.
var extentCode = map[string]string{
	boxes.Pixels: "ImageOps.exif_transpose(Image.open(path)).size", boxes.Thousandths: "1000, 1000",
	boxes.Percent: "100, 100", boxes.Fractions: "1, 1",
}

func (m Model) writeBoxNote(p *page) {
	imports, modelExtent := "from PIL import Image, ImageOps", extentCode[boxes.Thousandths]
	if m.ImageTokens > 0 && visionfamily.Of(m.modelType()).PixelBoxes {
		p.paragraph("Boxes and points are pixels of the resized image, which has %d to %d pixels and sides that are multiples of %d.",
			m.MinPixels, m.MaxPixels, m.TokenSide)
		imports, modelExtent = fmt.Sprintf(resizeCode, m.TokenSide, m.MinPixels, m.MaxPixels), "resize_as_trained(path).size"
	}
	if rowExtent := extentCode[m.Coordinates]; rowExtent != "" && rowExtent != modelExtent {
		p.paragraph("Training converted the rows' coordinates to the model's unit. This function converts a point or a corner of a reply back to %s.\n"+
			"Coordinates in a prompt need the inverse.", m.Coordinates)
		p.code("python", imports+fmt.Sprintf(conversionCode, modelExtent, rowExtent))
	}
}
