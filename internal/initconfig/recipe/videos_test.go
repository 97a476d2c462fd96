package recipe_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/gofsdp/gofsdp/internal/testutil/hubmodel"
	"github.com/gofsdp/gofsdp/internal/testutil/testtier"
	"github.com/gofsdp/gofsdp/internal/testutil/testvideo"
)

// enterVideoFixture adds rows with lists of frames, which need no PyAV. The tiny model's token has 16 pixels.
func enterVideoFixture(t *testing.T) {
	enterFixture(t)
	frames := func(i int) [][]string {
		file := fmt.Sprintf("frames/%d.png", i)
		writeFile(t, "media/"+file, string(hubmodel.PNG(16, 16, uint64(i))))
		return [][]string{{file, file}}
	}
	chat := func(i int) []object {
		return []object{{"role": "user", "content": fmt.Sprint("<video>Count ", i)}, {"role": "assistant", "content": "Two."}}
	}
	writeRows(t, "data/clips.jsonl", func(i int) object { return object{"messages": chat(i), "videos": frames(i)} })
	writeRows(t, "data/sounds.jsonl", func(i int) object { return object{"messages": chat(i), "audios": []string{"a.wav"}} })
	writeRows(t, "media/prompts.jsonl", func(i int) object {
		return object{"prompt": chat(i)[:1], "clip": frames(i), "data_source": "counts", "reward_model": object{"ground_truth": "2"}}
	})
	writeRows(t, "data/questions.jsonl", func(i int) object { return object{"prompt": chat(i)[0]["content"], "answer": "2", "videos": frames(i)} })
	writeFile(t, "data/dataset_info.json", strings.ReplaceAll(strings.ReplaceAll(datasetInfo, "images.jsonl", "clips.jsonl"), "images", "videos"))
}

func TestVideoKeys(t *testing.T) {
	testtier.Long(t)
	enterVideoFixture(t)
	const swift = "ROOT_IMAGE_DIR=media swift sft --model Qwen3-VL-tiny --dataset data/clips.jsonl "
	factory := factory + "--model_name_or_path Qwen3-VL-tiny --dataset videos --media_dir media "
	expect(t, factory+"--video_fps 1.5 --video_maxlen 64 --video_max_pixels 800", onGPUs(1),
		"data.videos.column=videos data.images.root=media data.videos.fps=1.5 data.videos.max_frames=64 data.videos.frame_tokens=50",
		"the chosen frames can differ")
	expect(t, factory+"--video_maxlen 1000 --freeze_vision_tower false", onGPUs(1),
		"data.videos.fps=2 data.videos.max_frames=768 data.videos.frame_tokens=4096 train.vision.train=true", "up to 768 frames, not 1000")
	expect(t, swift, onGPUs(1), "data.videos.max_frames=768 data.videos.frame_tokens=768", "more than 300 frames", "below 128 tokens")
	expect(t, "FPS_MAX_FRAMES=20 VIDEO_MAX_PIXELS=1024 "+swift, onGPUs(1), "data.videos.max_frames=20 data.videos.frame_tokens=134")
	expect(t, swift+`--model_kwargs '{"fps": 1, "video_max_token_num": 200}'`, onGPUs(1), "data.videos.fps=1 data.videos.frame_tokens=200")

	writeFile(t, "easy.yaml", "data: {train_files: data/questions.jsonl, val_files: data/questions.jsonl, rollout_batch_size: 4}\n"+
		"worker: {actor: {global_batch_size: 4, model: {model_path: Qwen3-VL-tiny}}, rollout: {n: 2}, reward: {reward_function: 'scores.py:main'}}\n")
	expect(t, "python -m verl.trainer.main config=easy.yaml algorithm.disable_kl=true data.image_dir=media "+
		"data.max_response_length=16 data.video_fps=0.5 data.min_pixels=160 data.max_pixels=1600", onGPUs(1),
		"data.videos.fps=0.5 data.videos.frame_tokens=100 data.images.root=media", "below 10 tokens")
	expect(t, "python -m verl.trainer.main_ppo algorithm.adv_estimator=grpo actor_rollout_ref.model.path=Qwen3-VL-tiny "+
		"data.train_files=media/prompts.jsonl data.val_files=media/prompts.jsonl data.video_key=clip data.train_batch_size=4 "+
		"data.max_response_length=16 "+
		"actor_rollout_ref.actor.ppo_mini_batch_size=4 actor_rollout_ref.rollout.n=2 custom_reward_function.path=scores.py", onGPUs(1),
		"data.videos.column=clip data.videos.max_frames=768 data.videos.frame_tokens=768")

	expectRefusal(t, "FPS=fast "+swift, onGPUs(1), `FPS is "fast"`)
	expectRefusal(t, swift+"--model Qwen3-tiny", onGPUs(1), "the rows have videos, but")
	expectRefusal(t, strings.Replace(swift, "clips", "sounds", 1), onGPUs(1), "have audio")
}

func TestPyAVInitRecordsVideoFiles(t *testing.T) {
	testvideo.Need(t)
	enterVideoFixture(t)
	const swift = "ROOT_IMAGE_DIR=media swift sft --model Qwen3-VL-tiny --dataset "
	expect(t, swift+"data/clips.jsonl", onGPUs(1), "data.videos.files=false")

	frame := make([]byte, 16*16*3)
	testvideo.Write(t, "media/a.mp4", 16, 16, 2, [][]byte{frame, frame, frame, frame})
	question := object{"role": "user", "content": []object{{"type": "video", "video": "a.mp4"}}}
	writeChats(t, "media/parts.jsonl", "messages", question, says("assistant", "Black."))
	expect(t, swift+"media/parts.jsonl", onGPUs(1), "data.videos.files=true data.videos.column=")
}
