package deploy

import (
	"strings"

	"github.com/gofsdp/gofsdp/internal/base/lazyregexp"
)

const (
	// awsImage is the published example's image. Its tag floats, so the default is the
	// release that it stands for.
	awsImage      = "public.ecr.aws/deep-learning-containers/ray:train-ml-cuda"
	defaultImage  = awsImage + "-v1.1.0"
	awsRayVersion = "2.58.0"
	// podArch is the only architecture of that image and of the uploaded binary.
	podArch = "amd64"
)

var (
	imageReference = lazyregexp.New(`^([a-zA-Z0-9.-]+(:\d+)?/)?[a-z0-9][a-z0-9._/-]*(:\w[\w.-]{0,127})?(@sha256:[0-9a-f]{64})?$`)
	fullVersion    = lazyregexp.New(`\d+\.\d+\.\d+`)
	buildID        = lazyregexp.New(`(^|[._-])[0-9a-f]{7,}($|[._-])`) // a commit or a date
	knownAWSImage  = lazyregexp.New(`(^|/)ray:train-ml-cuda(-v1(\.[01](\.\d+)?)?)?($|@)`)
	upstreamImage  = lazyregexp.New(`(?:^|/)(?:rayproject|anyscale)/ray(?:-ml|-llm)?:(\d+\.\d+\.\d+)`)
)

// rayVersionOf returns the Ray version in an image, or "" if its name does not tell.
func rayVersionOf(image string) string {
	if knownAWSImage.MatchString(image) {
		return awsRayVersion
	}
	if m := upstreamImage.FindStringSubmatch(image); m != nil {
		return m[1]
	}
	return ""
}

// isPinned reports whether an image has a digest, or a tag that names one release or build.
func isPinned(image string) bool {
	_, tag, _ := strings.Cut(image[strings.LastIndex(image, "/")+1:], ":")
	return strings.Contains(image, "@sha256:") || fullVersion.MatchString(tag) || buildID.MatchString(tag)
}
