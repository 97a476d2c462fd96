package hardware

// ExampleHeadRoom is the room for results on the published example's head node, in bytes: its disk,
// less the kubelet's eviction threshold and an estimate for the system and the image.
// With results on S3, a larger export bypasses the head.
const ExampleHeadRoom = (80 - 8 - 20) << 30
