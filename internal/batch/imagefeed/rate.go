package imagefeed

// maxRateRatio is twice the largest usual ratio of a decoder's learning rate to its vision encoder's.
const maxRateRatio = 20

// WarnOfRate warns of an encoder's learning rate that was probably chosen for another rate of the decoder,
// as when a config for all weights is switched to LoRA. An encoder's rate of 0 is the decoder's.
func WarnOfRate(encoder, decoder float64, log func(string, ...any)) {
	if encoder > 0 && decoder > maxRateRatio*encoder {
		log("warning: train.vision.lr (%g) is 1/%.0f of train.lr (%g), so the vision encoder barely moves; for the same rate, as adapters need, add --set train.vision.lr=0",
			encoder, decoder/encoder, decoder)
	}
}
