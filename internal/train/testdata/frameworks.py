"""Agents of the OpenAI Agents SDK and LangGraph. Only their clients know of training."""

from agents import Agent, OpenAIChatCompletionsModel, Runner, function_tool, set_tracing_disabled
from langchain_openai import ChatOpenAI
from langgraph.graph import START, MessagesState, StateGraph
from langgraph.prebuilt import ToolNode, tools_condition
from openai import AsyncOpenAI

set_tracing_disabled(True)


def f() -> str:
    """Counts."""
    return "=1"


def sdk_agent(model):
    client = AsyncOpenAI(base_url=model.base_url, api_key=model.api_key)
    return Agent(name="counter", tools=[function_tool(f)], model=OpenAIChatCompletionsModel(model.name, client))


async def sdk(row, model):
    result = await Runner.run(sdk_agent(model), model.messages)
    return float(result.final_output == "ok")


async def sdk_streamed(row, model):
    result = Runner.run_streamed(sdk_agent(model), model.messages)
    async for _ in result.stream_events():
        pass
    return float(result.final_output == "ok")


def counter_graph(model):
    client = ChatOpenAI(base_url=model.base_url, api_key=model.api_key, model=model.name).bind_tools([f])
    graph = StateGraph(MessagesState)
    graph.add_node("agent", lambda state: {"messages": [client.invoke(state["messages"])]})
    graph.add_node("tools", ToolNode([f]))
    graph.add_edge(START, "agent")
    graph.add_conditional_edges("agent", tools_condition)
    graph.add_edge("tools", "agent")
    return graph.compile()


def graph(row, model):
    return float(counter_graph(model).invoke({"messages": model.messages})["messages"][-1].content == "ok")


async def graph_async(row, model):
    state = await counter_graph(model).ainvoke({"messages": model.messages})
    return float(state["messages"][-1].content == "ok")
