package deploy

import (
	"regexp"
	"strings"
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
	imageReference = regexp.MustCompile(`^([a-zA-Z0-9.-]+(:\d+)?/)?[a-z0-9][a-z0-9._/-]*(:\w[\w.-]{0,127})?(@sha256:[0-9a-f]{64})?$`)
	fullVersion    = regexp.MustCompile(`\d+\.\d+\.\d+`)
	buildID        = regexp.MustCompile(`(^|[._-])[0-9a-f]{7,}($|[._-])`) // a commit or a date
	knownAWSImage  = regexp.MustCompile(`(^|/)ray:train-ml-cuda(-v1(\.[01](\.\d+)?)?)?($|@)`)
	upstreamImage  = regexp.MustCompile(`(?:^|/)(?:rayproject|anyscale)/ray(?:-ml|-llm)?:(\d+\.\d+\.\d+)`)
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
