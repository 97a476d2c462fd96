"""Agents of five frameworks, with the clients of docs/guides/episodes.md and with their defaults.

The result of the tool big overflows the context. The reward is 1 for "ok", and OVERFLOW after an overflow.
Only the framework that FRAMEWORK names is imported, since all together take long.
"""

import functools
import os

OVERFLOW = -1
FRAMEWORK = os.environ["FRAMEWORK"]


def f() -> str:
    """Counts."""
    return "=1"


def big() -> str:
    """Lists."""
    return "=" * 9000


if FRAMEWORK == "pydantic":
    from pydantic import BaseModel
    from pydantic_ai import Agent
    from pydantic_ai.exceptions import ModelHTTPError
    from pydantic_ai.models.openai import OpenAIChatModel
    from pydantic_ai.providers.openai import OpenAIProvider

    class Answer(BaseModel):
        answer: str

    CLIENT = {"profile": {"supports_forced_tool_choice": False}}

    async def run(options, row, model):
        provider = OpenAIProvider(base_url=model.base_url, api_key=model.api_key)
        client = OpenAIChatModel(model.name, provider=provider, **options)
        try:
            result = await Agent(client, tools=[f, big], output_type=Answer, instructions="Count.").run("Go")
        except ModelHTTPError as error:
            if "maximum context length" not in str(error):
                raise
            return OVERFLOW
        return result.output.answer == "ok"

elif FRAMEWORK == "smolagents":
    from smolagents import AgentGenerationError, OpenAIModel, ToolCallingAgent, tool

    CLIENT = {"tool_choice": "auto"}
    TOOLS = [tool(f), tool(big)]

    def run(options, row, model):
        client = OpenAIModel(model.name, api_base=model.base_url, api_key=model.api_key, **options)
        agent = ToolCallingAgent(TOOLS, client, max_steps=4, verbosity_level=-1)
        agent.prompt_templates["system_prompt"] = "Count."
        try:
            return agent.run("Go") == "ok"
        except AgentGenerationError as error:
            if "maximum context length" not in str(error):
                raise
            return OVERFLOW

elif FRAMEWORK == "dspy":
    import dspy

    CLIENT = {"model_type": "chat", "cache": False}

    def run(options, row, model):
        client = dspy.LM("openai/" + model.name, api_base=model.base_url, api_key=model.api_key, **options)
        try:
            with dspy.context(lm=client, adapter=dspy.ChatAdapter()):
                return dspy.ReAct("task -> answer", [f, big], max_iters=3)(task="Go").answer == "ok"
        except dspy.ContextWindowExceededError:
            return OVERFLOW

elif FRAMEWORK == "mini":
    import litellm
    from minisweagent.agents.default import DefaultAgent
    from minisweagent.environments.local import LocalEnvironment
    from minisweagent.models.litellm_model import LitellmModel

    CLIENT = {"cost_tracking": "ignore_errors"}

    def run(options, row, model):
        address = {"api_base": model.base_url, "api_key": model.api_key}
        client = LitellmModel(model_name="openai/" + model.name, model_kwargs=address, **options)
        templates = {"system_template": "Count.", "instance_template": "Go"}
        agent = DefaultAgent(client, LocalEnvironment(), context={"context_class": "full"}, step_limit=4, **templates)
        try:
            return agent.run()["submission"].strip() == "ok"
        except litellm.ContextWindowExceededError:
            return OVERFLOW

else:
    import sys
    import uuid

    import verifiers.v1 as vf

    CLIENT = {"compaction": None}

    async def use_this_python(runtime, script, env=None, activate=True):
        return [sys.executable, "-c", script]

    vf.Runtime.prepare_uv_script = use_this_python  # it would download the harness's packages

    async def run(options, row, model):
        variable = "API_KEY_" + uuid.uuid4().hex
        os.environ[variable] = model.api_key
        config = vf.AgentConfig(
            model=model.name,
            client=vf.EvalClientConfig(base_url=model.base_url, api_key_var=variable),
            harness={"id": "bash", "edit": False, **options},
            runtime=vf.SubprocessConfig(),
            max_turns=4,
        )
        try:
            trace = await vf.Agent(config).run(vf.Task(vf.TaskData(prompt="Go")))
        finally:
            del os.environ[variable]
        if trace.has_error:
            if "maximum context length" not in str(trace.last_error):
                raise RuntimeError(trace.last_error)
            return OVERFLOW
        return trace.last_reply == "ok"


advised = functools.partial(run, CLIENT)
default = functools.partial(run, {})
cached = functools.partial(run, CLIENT | {"cache": True})  # DSPy
