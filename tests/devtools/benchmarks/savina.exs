# The programs of savina.py with GenServers. Each line of stdin names one; the answer is
# the seconds for one message.
defmodule Actor do
  use GenServer
  def new(handler, state), do: elem(GenServer.start(__MODULE__, {handler, state}), 1)
  def init(both), do: {:ok, both}
  def handle_cast({:others, others}, {handler, {_, own}}), do: {:noreply, {handler, {others, own}}}
  def handle_cast(message, {handler, state}), do: {:noreply, {handler, handler.(message, state)}}
end

defmodule Savina do
  import GenServer, only: [cast: 2]
  @size 240_000

  defp crowd(count, handler, own) do
    all = for me <- 0..(count - 1), do: Actor.new(handler, {nil, own.(me)})
    for one <- all, do: cast(one, {:others, List.to_tuple(all)})
    all
  end

  defp counting(count, last) do
    Actor.new(fn _, left -> if(left == 1, do: last.()); left - 1 end, count)
  end

  def ring(done) do
    pass = fn left, {all, me} = state ->
      if left == 0, do: done.(), else: cast(elem(all, rem(me + 1, 100)), left - 1)
      state
    end

    [first | _] = crowd(100, pass, & &1)
    fn -> cast(first, @size) end
  end

  def fork_join(done) do
    sink = counting(60, done)
    all = for _ <- 1..60, do: counting(div(@size, 60), fn -> cast(sink, 0) end)
    deal = fn _, _ -> Enum.each(1..div(@size, 60), fn _ -> Enum.each(all, &cast(&1, 0)) end) end
    source = Actor.new(deal, nil)
    fn -> cast(source, 0) end
  end

  def chameneos(done) do
    pair = fn
      _, {_, 0, gone} -> if(gone == 99, do: done.()); {nil, 0, gone + 1}
      who, {nil, left, 0} -> {who, left, 0}
      who, {waiting, left, 0} -> cast(waiting, {:meet, who}); {nil, left - 1, 0}
    end

    mall = Actor.new(pair, {nil, div(@size, 4), 0})

    meet = fn {kind, who}, state ->
      if kind == :meet, do: cast(who, {:change, self()})
      cast(mall, self())
      state
    end

    all = for _ <- 1..100, do: Actor.new(meet, nil)
    fn -> Enum.each(all, &cast(&1, {:go, nil})) end
  end

  def big(done) do
    sink = counting(120, done)

    ping = fn
      {:ping, who}, state -> cast(who, {:pong, self()}); state
      _, {_, 0} = state -> cast(sink, 0); state
      _, {all, left} -> cast(elem(all, :rand.uniform(120) - 1), {:ping, self()}); {all, left - 1}
    end

    all = crowd(120, ping, fn _ -> div(@size, 240) end)
    fn -> Enum.each(all, &cast(&1, {:pong, nil})) end
  end

  def round(name) do
    me = self()
    go = apply(__MODULE__, name, [fn -> send(me, :done) end])
    {time, _} = :timer.tc(fn -> go.(); receive do: (:done -> :ok) end)
    time / @size / 1.0e6
  end
end

for line <- IO.stream(:stdio, :line) do
  IO.puts(Savina.round(String.to_atom(String.trim(line))))
end
